"""Judges whether a secret is easy to guess. This finds what people type; it cannot prove randomness.

The check measures the value's length, but counts each separate word as only one character, and each
repetition or sequence such as ``abcd`` as two. This reduced length must be at least 20.
"""

import re
from itertools import pairwise

MIN_LENGTH = 32

_WORD = rb"(?<![A-Za-z0-9])(?:[A-Z]?[a-z]{2,12}|[A-Z]{3,12})(?![A-Za-z0-9])"
_ENGLISH = (
    "ab ac ad ag ai ak al am an ap ar as at au av ay ba be bl bu ca ce ch ck cl co cr ct cu da de di do dr "
    "ds ea ec ed ee ef ei el em en ep er es et ev ew ex ey fa fe ff fi fl fo ge gh gi gr ha he hi ho ib ic "
    "id ie if ig il im in io ip ir is it iv ke ki ks la ld le li ll lo ls lt lu ly ma me mi mo mp my na nc "
    "nd ne nf ng ni nn no ns nt ob oc od oi ol om on oo op or os ot ou ov ow pa pe pi pl po pp pr ps pt qu "
    "ra rd re ri rk rl rm ro rr rs rt ru rv ry sa sc se sh si so sp ss st su sw ta tc te th ti tl to tr ts "
    "tt tu ty ua ub uc ue ul um un up ur us ut va ve vi vo wa we wh wi wo yo"
)
"""Common pairs of letters: they cover nine in ten pairs in English words, and three in ten random pairs."""
_KEYS = "1234567890 qwertyuiop asdfghjkl zxcvbnm 1qaz 2wsx 3edc 4rfv 5tgb 6yhn 7ujm 1q2w3e4r5t6y7u8i9o0p"


def find_weakness(secret: bytes) -> str | None:
    """Return why a secret is too weak to accept, or None.

    It also decides how a list is split, and so the keys. A new rule belongs in :func:`find_pattern`.
    """
    if len(secret) < MIN_LENGTH:
        return f"it is shorter than {MIN_LENGTH} characters"
    # a word counts as one character, and a character that continues a run or a repetition as none
    rest = re.sub(_WORD, b"w", secret)
    unpredictable = sum(
        not (rest[at : at + 3] in rest[: at + 2] or (b - a == c - b and abs(c - b) <= 1))
        for at, (a, b, c) in enumerate(zip(rest, rest[1:], rest[2:], strict=False))
    )
    if unpredictable < MIN_LENGTH // 2 + 2 or len(set(secret)) < 8:
        return "it consists of words, runs or repetitions"
    return None


def find_pattern(secret: bytes) -> str | None:
    """Return why a secret that is long enough was typed and not generated, or None."""
    text = secret.decode("latin-1")
    if re.fullmatch(r"(?i)[0-9a-f-]+", text):  # most pairs of these letters are English
        return None
    pairs = ["".join(pair) for pair in pairwise(text.lower())]
    if sum(pair in _KEYS or pair[::-1] in _KEYS for pair in pairs) >= 0.7 * len(pairs):
        return "it consists of neighbouring keys of a keyboard"
    words = re.findall(r"[A-Z]?[a-z]+|[A-Z]+(?![a-z])", text)
    english = [a + b in _ENGLISH for word in words for a, b in pairwise(word.lower())]
    # words before a random part do no harm
    has_random_part = len(pairs) - sum(english) >= MIN_LENGTH - 4
    if sum(english) >= max(17, 0.72 * len(english)) and not has_random_part:
        return "it consists of joined words"
    return None
