"""Parses the text of a policy into statements."""

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from enum import Enum
from itertools import groupby
from os import PathLike
from pathlib import Path

from sqlglot import exp
from sqlglot.dialects import SQLite
from sqlglot.errors import ParseError, TokenError
from sqlglot.tokens import Token, TokenType  # type: ignore[attr-defined]  # it does not say that it has them

from rapid._member.parsing import decode
from rapid.declarative.dialect import HIDDEN, find_ambiguity, protect, restore
from rapid.declarative.errors import PolicyError

type PolicySource = str | bytes | PathLike[str]
FILE_LIMIT = 16 << 20
"""The maximum size of a policy file in bytes."""
NEAR_MISSES = {
    "MINIMIZE": "MAXIMIZE -(...)",
    "MINIMISE": "MAXIMIZE -(...)",
    "MAXIMISE": "MAXIMIZE",
}
_MARKS = re.compile(r"""(?P<foreign>#|//|```)|'[^']*'|"[^"]*"|`[^`]*`|\[[^\]]*\]|--.*|/\*[\s\S]*?\*/""")
"""Matches comment marks that are not SQL, and SQL's own strings and comments, in which they are allowed."""


class Kind(Enum):
    """Whether a policy statement is a hard constraint, an objective or a SQL view."""

    CHECK = "CHECK"
    MAXIMIZE = "MAXIMIZE"
    VIEW = "VIEW"


@dataclass(frozen=True)
class Statement:
    """One parsed ``CREATE CONSTRAINT`` statement of a policy: a constraint, an objective or a SQL view."""

    name: str
    kind: Kind
    select: exp.Select
    goal: exp.Expr | None
    """The expression after CHECK or MAXIMIZE; None for a view."""
    text: Text


class Text:
    """The text of a policy, for parsing and for errors with a line and a column."""

    def __init__(self, text: str) -> None:
        self._text = text

    def error(self, problem: str, offset: int, constraint: str = "") -> PolicyError:
        """Return a :class:`PolicyError` with the line and column of this offset in the policy's text."""
        before = self._text[:offset]
        return PolicyError(problem, before.count("\n") + 1, offset - (before.rfind("\n") + 1) + 1, constraint)

    def error_at(self, problem: str, node: exp.Expr, constraint: str = "") -> PolicyError:
        """Return an error at a node, or at its nearest ancestor that has a position."""
        around: exp.Expr | None = node
        while around is not None:
            starts = [part.meta["start"] for part in around.walk() if "start" in part.meta]
            if starts:
                return self.error(problem, min(starts), constraint)
            around = around.parent
        return self.error(problem, 0, constraint)

    def tokens(self) -> list[Token]:
        """Return all tokens. Raises :class:`PolicyError` for an unclosed quotation or comment."""
        try:
            return protect(SQLite().tokenize(self._text), self._text)
        except TokenError as error:
            raise self.error("a quotation or comment is not closed", len(self._text.rstrip())) from error

    def parse(self, tokens: Sequence[Token], after: Token, constraint: str) -> exp.Expr:
        """Parse tokens as one expression or query."""
        if not tokens:
            raise self.error(f"nothing follows {after.text}", after.end + 1, constraint)
        try:
            found = SQLite().parser().parse(list(tokens), self._text)
        except ParseError as error:
            first = error.errors[0]
            lines = self._text.split("\n")[: first["line"] - 1]
            # the parser gives the last column of a token
            offset = sum(len(line) + 1 for line in lines) + first["col"] - 1
            near = next((t for t in tokens if t.start <= offset <= t.end), tokens[-1])
            problem = f"this is not valid SQL near {near.text.removeprefix(HIDDEN)!r}"
            raise self.error(problem, near.start, constraint) from error
        if len(found) != 1 or found[0] is None:
            raise self.error("expected one expression", tokens[0].start, constraint)
        expression: exp.Expr = found[0]
        if (chain := find_ambiguity(expression, tokens)) is not None:
            raise self.error_at(
                "a comparison is the operand of another operator: add parentheses", chain, constraint
            )
        restore(expression)
        return expression


def parse(policy: PolicySource) -> tuple[Statement, ...]:
    """Return the statements of a policy, in order. Raises :class:`PolicyError`."""
    source = read_policy(policy)
    try:
        return _parse_statements(Text(source))
    except PolicyError as error:
        # the words of such a comment cause all kinds of errors, none of which names it
        if (mark := next((found for found in _MARKS.finditer(source) if found["foreign"]), None)) is None:
            raise
        advice = "remove the Markdown fence" if mark[0] == "```" else "begin a comment with --"
        raise Text(source).error(f"{mark[0]} is not SQL: {advice}", mark.start()) from error


def _parse_statements(text: Text) -> tuple[Statement, ...]:
    statements: dict[str, Statement] = {}
    for tokens in _split(text.tokens()):
        statement = _statement(text, tokens)
        if statement.name.lower() in statements:
            raise text.error(f"there are two constraints {statement.name!r}", tokens[2].start)
        statements[statement.name.lower()] = statement
    if not statements:
        raise text.error("the policy is empty: write CREATE CONSTRAINT name AS SELECT ... CHECK ...", 0)
    return tuple(statements.values())


def read_policy(policy: PolicySource) -> str:
    """Return the text of a policy, given as text, bytes or a path, without byte order marks."""
    try:
        source = _read_file(Path(policy)) if isinstance(policy, PathLike) else policy
        if not isinstance(source, str | bytes):
            raise ValueError(f"expected the text or the path of a policy, not {type(source).__name__}")
        return decode(source if isinstance(source, bytes) else source.encode())
    except (OSError, ValueError) as error:
        raise PolicyError(f"cannot read the policy: {error}", 1, 1) from None


def _read_file(path: Path) -> bytes:
    with path.open("rb") as file:
        data = file.read(FILE_LIMIT + 1)
    if len(data) > FILE_LIMIT:
        raise ValueError(f"{path} is larger than the limit of {FILE_LIMIT >> 20} MiB")
    return data


def _split(tokens: Sequence[Token]) -> Iterator[list[Token]]:
    runs = groupby(tokens, lambda token: token.token_type == TokenType.SEMICOLON)
    return (list(run) for is_separator, run in runs if not is_separator)


def _statement(text: Text, tokens: Sequence[Token]) -> Statement:
    _reject_common_mistakes(text, tokens)
    head = [token.text.upper() for token in tokens[:4]]
    if head[:2] != ["CREATE", "CONSTRAINT"] or len(head) < 4 or head[3] != "AS":
        raise text.error("expected CREATE CONSTRAINT name AS SELECT ...", tokens[0].start)
    name = tokens[2].text
    at, kind = _clause(tokens)
    select = text.parse(tokens[4:at], tokens[3], name)
    if not isinstance(select, exp.Select):
        raise text.error(f"expected SELECT after AS, not {tokens[4].text!r}", tokens[4].start, name)
    return Statement(name, kind, select, None if kind is Kind.VIEW else _goal(text, tokens, at, name), text)


def _reject_common_mistakes(text: Text, tokens: Sequence[Token]) -> None:
    """Raise a clear PolicyError for common mistakes, such as a missing semicolon or MINIMIZE."""
    for at, token in enumerate(tokens):
        if token.token_type in (TokenType.STRING, TokenType.IDENTIFIER):
            continue
        word, following = token.text.upper(), tokens[at + 1 : at + 2]
        if not set(word).isdisjoint("\u2018\u2019\u201c\u201d"):
            raise text.error("typographic quotation marks are not SQL: write ' or \"", token.start)
        if at > 0 and word == "CREATE" and following and following[0].text.upper() == "CONSTRAINT":
            raise text.error("a semicolon is missing before this CREATE CONSTRAINT", token.start)
        if at > 4 and word in NEAR_MISSES and _clause(tokens)[1] is Kind.VIEW and _starts_goal(tokens, at):
            raise text.error(f"there is no {word}: write {NEAR_MISSES[word]}", token.start, tokens[2].text)


def _starts_goal(tokens: Sequence[Token], at: int) -> bool:
    """Return whether the token at ``at`` stands where CHECK or MAXIMIZE would, and is no column name."""
    return (
        at + 1 < len(tokens)
        and any(token.token_type == TokenType.FROM for token in tokens[:at])
        and (
            tokens[at - 1].token_type
            not in (TokenType.DOT, TokenType.WHERE, TokenType.AND, TokenType.OR, TokenType.ON)
        )
    )


def _goal(text: Text, tokens: Sequence[Token], at: int, name: str) -> exp.Expr:
    """Parse the expression after CHECK or MAXIMIZE."""
    if at + 1 == len(tokens):
        raise text.error(f"nothing follows {tokens[at].text}", tokens[at].end + 1, name)
    # parsed as a SELECT item, because on its own "load" would start a command
    select = next((token for token in tokens if token.token_type == TokenType.SELECT), tokens[4])
    found = text.parse([select, *tokens[at + 1 :]], tokens[at], name)
    clauses = [clause for clause, value in found.args.items() if value]
    if (
        clauses != ["expressions"]
        or len(found.expressions) != 1
        or isinstance(found.expressions[0], exp.Alias)
    ):
        raise text.error(f"expected one expression after {tokens[at].text}", tokens[at + 1].start, name)
    goal: exp.Expr = found.expressions[0]
    return goal


def _clause(tokens: Sequence[Token]) -> tuple[int, Kind]:
    """Return the position and kind of the top-level CHECK or MAXIMIZE; for a view, the end."""
    depth = 0
    for at, token in enumerate(tokens):
        depth += (token.token_type == TokenType.L_PAREN) - (token.token_type == TokenType.R_PAREN)
        is_word = token.token_type not in (TokenType.STRING, TokenType.IDENTIFIER)
        if depth == 0 and at > 4 and is_word and tokens[at - 1].token_type != TokenType.DOT:
            for kind in (Kind.CHECK, Kind.MAXIMIZE):
                if token.text.upper() == kind.value:
                    return at, kind
    return len(tokens), Kind.VIEW
