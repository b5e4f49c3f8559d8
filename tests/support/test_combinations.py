"""Of many combinations the ordinary run has few, and each value is in one of them."""

from itertools import permutations, product

import pytest

from .combinations import few


@pytest.mark.parametrize(
    ("lengths", "count"), [((1,), 1), ((5,), 5), ((5, 6), 6), ((8, 4, 2), 8), ((3, 3, 3), 3), ((1, 1), 1)]
)
def test_each_value_is_in_one_of_as_few_combinations_as_can_be(lengths: tuple[int, ...], count: int) -> None:
    combinations = {
        str(values): {str(place): value for place, value in enumerate(values)}
        for values in product(*map(range, lengths))
    }
    chosen = [combinations[name] for name in few(combinations, 1)]
    assert len(chosen) == count
    for place, length in enumerate(lengths):
        values = [parameters[str(place)] for parameters in chosen]
        assert {*values} == {*range(length)}
        assert max(map(values.count, values)) <= -(-count // length), "none is there much more often"


def test_the_pairs_add_to_the_given_cases():
    cases = {values: dict(enumerate(values)) for values in product("ab", "cd", "ef")}
    chosen = few(cases, 2, given := few(cases, 1))
    assert given < chosen < {*cases}
    assert len({pair for values in chosen for pair in permutations(values, 2)}) == 6 * 4
    assert few({}, 1) == set()
