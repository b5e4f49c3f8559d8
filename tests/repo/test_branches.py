"""What ``make coverage`` prints of a report, and by which share of the branches it judges."""

from typing import Any

from scripts.branches import summary


def file(branches: int, *missing: list[int]) -> dict[str, Any]:
    return {
        "summary": {"num_branches": branches, "covered_branches": branches - len(missing)},
        "missing_branches": list(missing),
    }


def test_branches_are_added_up_by_folder() -> None:
    files = {
        "rapid/overlay/cut.py": file(10),
        "rapid/protocol/epoch/epoch.py": file(20, [3, -1], [5, 7]),
        "rapid/protocol/node.py": file(10, [8, 9]),
    }
    lines, per_cent = summary({"files": files})
    assert [line.split() for line in lines[1:4]] == [
        ["rapid/overlay", "10", "0", "100.0", "%"],
        ["rapid/protocol", "30", "3", "90.0", "%"],
        ["all", "40", "3", "92.5", "%"],
    ]
    assert lines[-2:] == ["rapid/protocol/epoch/epoch.py: 3->exit, 5->7", "rapid/protocol/node.py: 8->9"]
    assert per_cent == 92.5


def test_a_core_without_branches_is_covered() -> None:
    assert summary({"files": {"rapid/overlay/a.py": file(0)}})[1] == 100.0
