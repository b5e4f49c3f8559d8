"""The options of a member, and the arguments of the :class:`rapid.Cluster` that they describe."""

from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Literal, TypedDict

from rapid._member.configuration.values import BASES
from rapid._member.parsing import is_loopback, parse_address
from rapid.errors import EndpointError, MetadataError, SettingsError, TLSError
from rapid.overlay.member import Endpoint, as_endpoint, checked_metadata
from rapid.settings import Settings
lazy from rapid._member.configuration.url_check import UrlCheck
lazy from rapid._member.seeding.seeds import Directory, as_seeds, is_wildcard
lazy from rapid.discovery import command, directory, dns, file, kubernetes, srv, witness

if TYPE_CHECKING:
    from os import PathLike

    from rapid._member.runtime.health_checks import HealthCheck
    from rapid._member.runtime.options import AnyFailureDetector
    from rapid._member.runtime.sickness import CheckFunction, SelfCheck
    from rapid._member.transport.tls import TLS
    from rapid.discovery import SeedProvider

PORT = 7400
"""The port to listen on if neither ``listen`` nor the seeds name one."""
SEEDS = ("seeds", "seed_dns", "seed_srv", "seed_file", "seed_command", "seed_directory", "seed_kubernetes")
"""The fields that set the seeds. Only one of them may be used."""
SECRETS = ("secret", "secret_file")
"""The fields that set the shared secret. Only one of them may be used."""


class Overrides(TypedDict, total=False):
    """The arguments of :class:`rapid.Cluster`."""

    listen: str | Endpoint | None
    seeds: Iterable[str | Endpoint] | SeedProvider
    metadata: Mapping[str, str] | None
    votes: bool
    client: bool
    settings: Settings | None
    advertise: str | Endpoint | None
    failure_detector: AnyFailureDetector | None
    health_check: HealthCheck | None
    tls: TLS | Literal[False] | None
    rejoin: bool
    merge: bool | None
    bootstrap_expect: int | None
    cluster_id: str | None
    cluster_name: str
    state: str | PathLike[str] | None
    leave_at_sigterm: bool
    self_check: CheckFunction | SelfCheck | None
    announce_age: bool
    share_gil: bool


@dataclass(frozen=True, kw_only=True)
class Config:
    """The options that ``docs/reference/formats.md`` lists. Only their types are checked so far."""

    listen: str | None = None
    advertise: str | None = None
    seeds: tuple[str, ...] = ()
    seed_dns: str | None = None
    seed_srv: str | None = None
    seed_file: str | None = None
    seed_command: tuple[str, ...] = ()
    seed_directory: str | None = None
    seed_kubernetes: str | None = None
    witness: bool = False
    witness_wait: float | None = None
    search_namespace: bool = True
    metadata: Mapping[str, str] = field(default_factory=dict)
    votes: bool = True
    client: bool = False
    settings: Mapping[str, str | float] = field(default_factory=dict)
    """``base`` is one of ``BASES``. The other entries are settings that differ from it."""
    bootstrap_expect: int | None = None
    cluster_id: str | None = None
    cluster_name: str = ""
    state: str | None = None
    rejoin: bool = True
    merge: bool | None = None
    tls: bool | None = None
    secret: str | None = field(default=None, repr=False)
    secret_file: str | None = field(default=None, repr=False)  # may be the secret, by mistake
    tls_ca: str | None = None
    tls_certificate: str | None = None
    tls_key: str | None = None
    tls_mutual: bool = True
    tls_verify_address: bool = False
    tls_server_name: str | None = None
    self_check: str | None = field(default=None, repr=False)
    self_check_interval: str | None = None
    self_check_timeout: str | None = None
    self_check_failures: int | None = None
    self_check_passes: int | None = None
    admin: str | None = None
    admin_token: str | None = field(default=None, repr=False)
    admin_token_file: str | None = field(default=None, repr=False)
    placement: str | None = None

    def arguments(self, overrides: Overrides) -> dict[str, Any]:
        """Return the arguments of the member. Errors such as :class:`SettingsError` name the field."""
        plain = ("votes", "client", "rejoin", "merge", "bootstrap_expect", "cluster_id", "cluster_name")
        given: dict[str, Any] = {name: getattr(self, name) for name in (*plain, "state")}
        given |= {name: value for name, value in overrides.items() if value is not None}
        if "seeds" in given and not callable(given["seeds"]):
            given["seeds"] = as_seeds(given["seeds"])  # an iterator can be read only once
        listen = as_endpoint(given["listen"]) if "listen" in given else self._listen(given)
        readers: dict[str, Callable[[], object]] = {
            "seeds": lambda: self._seeds(listen.port),
            "advertise": lambda: self._advertise() or ("auto" if is_wildcard(listen.host) else None),
            "settings": self.as_settings,
            "tls": self.create_tls,
            "self_check": self._self_check,
        }
        given |= {name: read() for name, read in readers.items() if name not in given}
        metadata = {**self._metadata(), **checked_metadata(given.get("metadata", {}))}
        return given | {"listen": listen, "seeds": self._witness(given["seeds"]), "metadata": metadata}

    def _listen(self, given: Mapping[str, Any]) -> Endpoint:
        """Return the address to listen on: by default, one at which the seeds can reach this member."""
        if self.listen is not None:
            return _endpoint("listen", self.listen)
        seeds = given["seeds"] if "seeds" in given else self._seeds(PORT)
        if not seeds:  # each replica would be a cluster of its own, and own every shard
            raise SettingsError(
                "seeds",
                "missing; set RAPID_SEEDS to addresses such as 10.0.0.1:7400,10.0.0.2:7400,10.0.0.3:7400,"
                " or RAPID_SEED_DIRECTORY to a directory in which the processes of one host meet",
            )
        by_name = [_endpoint("seed_dns", self.seed_dns)] if self.seed_dns and "seeds" not in given else []
        known = by_name if callable(seeds) else seeds
        needs_port = self.seed_kubernetes or self.seed_command  # their seeds may have only a host
        if given["client"] and not needs_port:
            return Endpoint("0.0.0.0", 0)
        if isinstance(seeds, Directory) or (known and all(is_loopback(seed.host) for seed in known)):
            return Endpoint("127.0.0.1", 0)
        host = "::" if any(":" in seed.host for seed in known) else "0.0.0.0"
        if not (given["votes"] or needs_port):
            return Endpoint(host, 0)  # it is no seed, and may share its host with one
        if len(ports := {seed.port for seed in known} or {PORT}) > 1:
            raise SettingsError("listen", "missing, and the seeds have different ports; set RAPID_LISTEN")
        return Endpoint(host, ports.pop())

    def as_settings(self) -> Settings:
        """Return the settings of the member. Raises :class:`SettingsError` when they are invalid."""
        changes: dict[str, Any] = dict(self.settings)
        return BASES[str(changes.pop("base", "lan"))](**changes)

    def _self_check(self) -> SelfCheck | None:
        names = ("interval", "timeout", "failures", "passes")
        timing = {name: value for name in names if (value := getattr(self, f"self_check_{name}")) is not None}
        if self.self_check is None:
            if timing:
                raise SettingsError(f"self_check_{min(timing)}", "no effect without self_check; give its URL")
            return None
        from rapid._member.runtime.sickness import SelfCheck

        request = UrlCheck(self.self_check)
        try:
            check: SelfCheck = SelfCheck(lambda: request(check.timeout), **timing)
        except SettingsError as error:
            raise SettingsError(f"self_check_{error.field}", error.problem) from None
        return check

    def _advertise(self) -> Endpoint | str | None:
        if self.advertise is None or self.advertise.lower() == "auto":
            return self.advertise
        return _endpoint("advertise", self.advertise)

    def _witness(self, seeds: tuple[Endpoint, ...] | SeedProvider) -> tuple[Endpoint, ...] | SeedProvider:
        if not self.witness:
            if self.witness_wait is not None:
                raise SettingsError("witness_wait", "no effect without witness")
            return seeds
        if self.seed_directory or not callable(seeds):
            raise SettingsError(
                "witness",
                "needs a list of all replicas: seed_kubernetes, seed_dns, seed_command or seed_file",
            )
        return witness(seeds, wait=self.witness_wait)

    def _seeds(self, port: int) -> tuple[Endpoint, ...] | SeedProvider:
        given = [name for name in SEEDS if getattr(self, name)]
        if len(given) > 1:
            raise SettingsError(given[1], f"not allowed with {given[0]}; give one of {', '.join(SEEDS)}")
        if self.seed_dns:
            with named("seed_dns"):
                return dns(*parse_address(self.seed_dns))
        if self.seed_srv:
            return srv(self.seed_srv)
        if self.seed_file:
            return file(self.seed_file)
        if self.seed_directory:
            return directory(self.seed_directory)
        if self.seed_kubernetes:
            if not port:
                raise SettingsError("listen", "seed_kubernetes needs the port that all pods share, not 0")
            return kubernetes(self.seed_kubernetes, port, search_namespace=self.search_namespace)
        if self.seed_command:
            # cloud tools print hosts without ports, and members usually share one port
            return command(self.seed_command, port=port or None)
        with named("seeds"):
            return as_seeds(map(parse_address, self.seeds))

    def _metadata(self) -> Mapping[str, str]:
        if "" in self.metadata:
            raise SettingsError("metadata", f"'={self.metadata['']}': expected KEY=VALUE, such as role=cache")
        return self.metadata

    def create_tls(self) -> TLS | Literal[False] | None:
        """Return the member's argument ``tls``. Raises :class:`SettingsError` and :class:`TLSError`."""
        from rapid._member.transport.tls import TLS

        ca, certificate, key = self.tls_ca, self.tls_certificate, self.tls_key
        if ca is None and certificate is None and key is None:
            # an option that restricts access must not be ignored silently
            for name in ("tls_mutual", "tls_verify_address", "tls_server_name"):
                if getattr(self, name) != getattr(Config, name):
                    raise SettingsError(name, "no effect without tls_ca, tls_certificate and tls_key")
            if self.secret and self.secret_file:
                raise SettingsError("secret_file", "not allowed with secret; give one of them")
            # an empty secret is refused: a failed `$(cat ...)` must not leave the port open
            if self.secret is not None and not self.secret_file:
                return TLS.from_secret(self.secret)
            if self.secret_file is not None:
                return TLS.from_secret_file(self.secret_file)
            if self.tls:
                raise SettingsError("tls", "needs a secret or certificates; set RAPID_SECRET")
            return self.tls
        if not (ca and certificate and key):
            raise SettingsError("tls", "incomplete; give tls_ca, tls_certificate and tls_key together")
        try:
            return TLS(
                ca=ca,
                certificate=certificate,
                key=key,
                mutual=self.tls_mutual,
                verify_address=self.tls_verify_address,
                server_name=self.tls_server_name,
            )
        except TLSError as problem:
            raise TLSError(f"tls_{problem.field}", problem.problem) from None


def _endpoint(field: str, text: str) -> Endpoint:
    with named(field):
        return parse_address(text)


@contextmanager
def named(field: str) -> Iterator[None]:
    """Raise an invalid address or metadata as an error of ``field``."""
    try:
        yield
    except (EndpointError, MetadataError) as problem:
        raise SettingsError(field, str(problem)) from None
