"""Keeps SQLite's meaning when a policy passes through sqlglot.

sqlglot translates between dialects, so it normalises what it parses: ``mod(a, b)`` becomes ``a % b`` and
``NUMERIC`` becomes ``REAL``. A policy is SQLite already. :func:`protect` hides such constructs from the
parser, and :func:`restore` puts them back in a form that is written out verbatim.
"""

import sqlite3
from collections.abc import Iterator, Sequence
from contextlib import closing
from functools import cache

from sqlglot import exp
from sqlglot.tokens import Token, TokenType  # type: ignore[attr-defined]  # sqlglot does not export them

HIDDEN = "sqlite__"
"""The prefix that makes a function unknown to sqlglot."""
TRANSLATED = frozenset({"sum", "count", "min", "max", "coalesce", "ifnull"})
"""Functions that the solver computes, so the parser must recognise them."""
INFIX = frozenset({"like", "glob", "match", "regexp"})
"""Operators that are also functions of two or three arguments."""
ORDERINGS = (exp.LT, exp.LTE, exp.GT, exp.GTE)
EQUALITIES = (exp.EQ, exp.NEQ, exp.Is, exp.In, exp.Between, exp.Like, exp.Glob, exp.Escape)
EQUALITIES_AND_NEGATIONS = (*EQUALITIES, exp.NullSafeEQ, exp.NullSafeNEQ, exp.Not)
COMPARISONS = (*ORDERINGS, *EQUALITIES, exp.NullSafeEQ, exp.NullSafeNEQ)


@cache
def list_functions(*, aggregate: bool) -> frozenset[str]:
    """Return the names of SQLite's aggregate and window functions, or of its scalar ones."""
    with closing(sqlite3.connect(":memory:")) as db:
        rows = db.execute("SELECT name FROM pragma_function_list WHERE (type != 's') = ?", (aggregate,))
        return frozenset(name for (name,) in rows)


_OPERAND_MARKS = ("(", "=", "==", "!=", "<>", "<", "<=", ">", ">=")
_ARROWS = (TokenType.ARROW, TokenType.DARROW)


def protect(tokens: Sequence[Token], source: str) -> list[Token]:
    """Rewrite a policy's SQL tokens so that sqlglot's parser cannot change their meaning in SQLite.

    This hides functions, casts, JSON keys and hexadecimal integers. :func:`restore` undoes it.
    """
    result = list(tokens)
    # from the end, so that a replacement does not shift the tokens that are still to come
    for at in reversed(range(len(result))):
        token = result[at]
        text = source[token.start : token.end + 1].lower()
        is_call = at + 1 < len(result) and result[at + 1].token_type == TokenType.L_PAREN
        if token.token_type == TokenType.HEX_STRING and text.startswith("0x") and len(token.text) <= 16:
            result[at] = _replace(token, TokenType.NUMBER, text)
        elif is_call and text == "cast":
            _protect_cast(result, at, source)
        elif is_call and text not in TRANSLATED and _is_function(text, result, at):
            result[at] = _replace(token, TokenType.VAR, HIDDEN + text)
        elif token.token_type == TokenType.STRING and at > 0 and result[at - 1].token_type in _ARROWS:
            # sqlglot would make a path of it, and to newer SQLite `->> 'a.b'` is one key
            result[at : at + 1] = [
                _replace(token, TokenType.L_PAREN, "("),
                token,
                _replace(token, TokenType.R_PAREN, ")"),
            ]
    return result


def _is_function(name: str, tokens: Sequence[Token], at: int) -> bool:
    if tokens[at].token_type in _ARROWS:
        return False  # SQLite lists these operators among its functions
    if name in INFIX:
        return any(tokens[n].token_type == TokenType.COMMA for n in _walk_arguments(tokens, at))
    return name in list_functions(aggregate=False) or name in list_functions(aggregate=True)


def _protect_cast(tokens: list[Token], at: int, source: str) -> None:
    """Rewrite ``CAST(x AS type)`` as a call with the type in a string."""
    own = list(_walk_arguments(tokens, at))
    keyword = next((n for n in own if tokens[n].token_type == TokenType.ALIAS), None)
    if keyword is not None and own[-1] > keyword + 1 and tokens[own[-1]].token_type == TokenType.R_PAREN:
        first, last = tokens[keyword + 1], tokens[own[-1] - 1]
        tokens[keyword : own[-1]] = [
            _replace(tokens[keyword], TokenType.COMMA, ","),
            _replace(first, TokenType.STRING, source[first.start : last.end + 1]),
        ]
        tokens[at] = _replace(tokens[at], TokenType.VAR, HIDDEN + "cast")


def _walk_arguments(tokens: Sequence[Token], at: int) -> Iterator[int]:
    """Yield the positions of a call's top-level tokens, and last that of its closing parenthesis."""
    depth = 0
    for n in range(at + 2, len(tokens)):
        kind = tokens[n].token_type
        if depth == 0:
            yield n
        depth += (kind == TokenType.L_PAREN) - (kind == TokenType.R_PAREN)
        if depth < 0:
            return


def _replace(token: Token, kind: TokenType, text: str) -> Token:
    return Token(kind, text, token.line, token.col, token.start, token.end)


def restore(tree: exp.Expr) -> None:
    """Restore the SQL functions and casts that :func:`protect` hid from sqlglot's parser, in place."""
    for node in reversed(list(tree.walk())):
        if isinstance(node, exp.Anonymous) and node.name == HIDDEN + "cast":
            value, kind = node.expressions
            node.replace(exp.Cast(this=value, to=exp.DataType(this=exp.DType.USERDEFINED, kind=kind.name)))
        elif isinstance(node, exp.Anonymous) and node.name.startswith(HIDDEN):
            node.set("this", node.name.removeprefix(HIDDEN))
        elif isinstance(node, exp.Not) and isinstance(node.parent, COMPARISONS) and node.arg_key == "this":
            # "a IS NOT NULL = b" would be written as "NOT a IS NULL = b"
            parentheses = node.replace(exp.Paren())
            parentheses.set("this", node)


def find_ambiguity(tree: exp.Expr, tokens: Sequence[Token]) -> exp.Expr | None:
    """Return a chain of comparisons that sqlglot and SQLite group differently, such as ``a = b IS NULL``."""
    for node in tree.walk():
        parent = node.parent
        if _is_implied_group(node, tokens):
            return parent
        if isinstance(node, EQUALITIES_AND_NEGATIONS) and not isinstance(parent, exp.Escape | exp.Not):
            is_right = isinstance(parent, COMPARISONS) and node.arg_key in ("expression", "high")
            is_arithmetic = isinstance(parent, exp.Binary) and not isinstance(
                parent, (*COMPARISONS, exp.Connector)
            )
            if is_right or is_arithmetic or isinstance(parent, (*ORDERINGS, exp.Neg, exp.BitwiseNot)):
                return parent
    return None


def _is_implied_group(node: exp.Expr, tokens: Sequence[Token]) -> bool:
    """Return whether sqlglot put a right operand in parentheses itself, as in ``a = b NOT LIKE c IS 0``."""
    if not (isinstance(node, exp.Paren) and isinstance(node.parent, COMPARISONS) and node.arg_key != "this"):
        return False
    if not (isinstance(node.this, exp.Not) or node.this.args.get("negate")):
        return False
    start = min((part.meta["start"] for part in node.walk() if "start" in part.meta), default=-1)
    marks = [one.text for one in tokens if one.start < start and one.text in _OPERAND_MARKS]
    return bool(marks) and marks[-1] != "("
