"""A member's response to a rival's message, for every combination of the facts."""

from itertools import product

from rapid.protocol.recovery.verdict import Encounter, Verdict, judge

TABLE = """
    outranked  quorum  invited  recent  may_move  may_begin  known  yielded  may_have_worked
    yes        yes     yes      *       yes       *          *      *        *                MOVE
    yes        yes     no       yes     yes       *          *      *        *                MOVE
    yes        yes     no       no      yes       *          *      *        *                YIELD
    yes        yes     *        *       no        *          *      *        *                YIELD
    yes        no      *        *       *         *          *      *        *                YIELD
    no         *       *        *       *         yes        no     no       *                PAUSE
    no         yes     *        *       *         *          *      *        yes              PAUSE
    no         *       *        *       *         *          *      *        *                CONTINUE
"""
VALUES = {"yes": [True], "no": [False], "*": [True, False]}


def test_the_first_matching_row_decides_every_encounter():
    expected = {}
    for *cells, verdict in map(str.split, TABLE.strip().splitlines()[1:]):
        for facts in product(*map(VALUES.get, cells)):
            expected.setdefault(Encounter(*facts), Verdict[verdict])
    assert len(expected) == 2 ** len(Encounter._fields)
    assert {facts: judge(facts) for facts in expected} == expected
