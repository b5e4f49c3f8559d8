"""The test for two owners at once, for all checks that read the times of work from logs."""


def find_overlapping(terms, span):
    """Yield each pair of terms that share a moment, the earlier one first. ``span`` gives begin and end."""
    running = []
    for term in sorted(terms, key=lambda term: span(term)[0]):
        running = [other for other in running if span(other)[1] >= span(term)[0]]
        yield from ((other, term) for other in running)
        running.append(term)
