"""Whether common packages can be installed beside the library, at the versions that they have without it."""

import re
from typing import NamedTuple

from scripts.uv import WHEELS, uv

PACKAGES = (
    "opentelemetry-exporter-otlp-proto-grpc",
    "grpcio-status",
    "googleapis-common-protos",
    "tensorflow",
    "ray",
    "apache-airflow",
    "temporalio",
    "apache-beam",
    "ortools",
    "snowflake-connector-python",
    "weaviate-client",
    "flwr",
    "kfp",
    "qdrant-client",
    "pymilvus",
    "vllm",
)


class Resolution(NamedTuple):
    """The versions found, by name; or what the resolver says."""

    versions: dict[str, str]
    problem: str = ""


def resolved(package: str, *arguments: str) -> Resolution:
    """The newest versions that go together, from wheels and sources, or else from wheels alone."""
    found = Resolution({}, "not tried")
    for wheels in ((), WHEELS):
        options = ("--quiet", "--no-header", "--no-annotate", *wheels)
        done = uv("pip", "compile", *options, *arguments, "-", given=package)
        if done.returncode == 0:
            return Resolution(dict(re.findall(r"^([\w.-]+)(?:\[.*\])?==(\S+)", done.stdout, re.MULTILINE)))
        found = Resolution({}, done.stderr)
    return found


def conflict(package: str, *extras: str) -> bool:
    """Print what the library does to this package; True when that is anything at all."""
    alone = resolved(package)
    if alone.problem:
        print(f"  {package}: cannot be installed under this Python, with or without the library")
        return False
    options = [option for extra in extras for option in ("--extra", extra)]
    beside = resolved(package, "pyproject.toml", *options)
    newest = alone.versions[package]
    if beside.problem:
        print(f"X {package} {newest}: cannot be installed beside the library\n{beside.problem}")
        return True
    if beside.versions[package] != newest:
        print(f"X {package} {newest}: only {beside.versions[package]} beside the library")
        return True
    those = ", ".join(f"{name} {beside.versions[name]}" for name in ("protobuf", "grpcio"))
    print(f"  {package} {newest}: with {those}")
    return False


def run(packages: tuple[str, ...]) -> None:
    """Raise SystemExit when any package is held back by the library."""
    found = [package for package in packages if conflict(package)]
    found += ["ortools with the extra"] * conflict("ortools", "declarative")
    if found:
        raise SystemExit(f"not beside the library: {', '.join(found)}")
