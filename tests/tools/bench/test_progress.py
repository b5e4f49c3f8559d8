from rapid._tools.bench import progress


def test_a_line_counts_only_a_step_that_has_begun(capsys, monkeypatch):
    monkeypatch.setattr(progress, "QUIET", 0.0)
    with progress.Progress(2) as shown:
        shown.begin("building kinship")
        shown.end()
        shown.begin("bootstrap of 5")
        shown.step("starting", 3, 5)
    lines = ["1 of 2: building kinship", "2 of 2: bootstrap of 5", "2 of 2: bootstrap of 5: starting 3 of 5"]
    assert capsys.readouterr().err.splitlines() == lines
