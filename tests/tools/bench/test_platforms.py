"""Results of other systems than Linux, and how they are measured."""

import shutil
import subprocess
import sys
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

from rapid._tools.bench import machine
from rapid._tools.bench.export import list_rows
from rapid._tools.bench.runs import load
from rapid._tools.bench.sections import sections
from rapid._tools.bench.store import Store
from tests.support.processes import started

from .fakes import ORIGIN, bootstrap_of_three


def read_rows(name, folder):
    with Store(Path(shutil.copy(Path(__file__).with_name(name), folder))) as store:
        return list_rows(load(store))


def test_results_of_different_platforms_are_not_pooled(tmp_path):
    with Store(tmp_path / "results") as store:
        for platform in ("Linux", "macOS", "Linux"):
            bootstrap_of_three(store, store.session(replace(ORIGIN, platform=platform)))
        found = sections(load(store), compare_commits=False)
    assert sorted(len(cell.runs) for section in found for cell in section.cells) == [1, 2]


def test_a_file_of_format_5_is_from_linux(tmp_path):
    assert {row["platform"] for row in read_rows("results-5.sqlite", tmp_path)} == {"Linux"}


def test_a_file_of_format_6_keeps_its_platform_and_lacks_what_was_not_measured(tmp_path):
    (row,) = read_rows("results-6.sqlite", tmp_path)
    assert (row["platform"], row["bootstrap_seconds"], row["rss_mb"]) == ("Windows", 2.5, 10)
    assert not {"pss_mb", "kilobytes", "packets"} & row.keys()


def test_psutil_counts_the_interpreter_behind_a_launcher(monkeypatch):
    monkeypatch.setattr(machine, "sys", SimpleNamespace(platform="darwin"))
    launcher = (sys.executable, "-c", "import subprocess, sys; subprocess.run(sys.argv[1:])")
    work = "import time\nkept = b'x' * 10**8\nwhile time.process_time() < 0.3: pass\ninput('\\n')"
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with started(*launcher, sys.executable, "-c", work, **pipes) as process:
        process.stdout.readline()
        used = machine.measure("now", [process.pid], memory=True).usage[process.pid]
        process.communicate(b"\n")
    assert used.user + used.system > 0.25
    assert used.rss > 10**8
    assert used.pss is None
