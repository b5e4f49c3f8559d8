"""Resolves the tables and columns of a statement, and refuses constructs that the solver cannot handle."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from difflib import get_close_matches
from typing import NoReturn

from sqlglot import exp

from rapid.declarative.dialect import list_functions
from rapid.declarative.errors import DataError
from rapid.declarative.policy import Statement
from rapid.declarative.tables import PREVIOUS, Relation

AGGREGATES = (exp.Sum, exp.Count, exp.Min, exp.Max)
GROUP_TESTS = ("all_different", "all_equal")
"""Aggregate conditions that the policy language adds to SQL."""
CLAUSES = {"expressions", "from_", "joins", "where", "group", "kind"}
"""The clauses of SELECT that a query with decisions may have."""


@dataclass
class Query:
    """A SELECT in which each table has a unique alias, and each column is qualified by one."""

    tree: exp.Select
    outer: Query | None = None
    sources: dict[str, Relation] = field(default_factory=dict)
    """The tables by alias."""
    names: dict[str, str] = field(default_factory=dict)
    """The aliases by the name that the statement uses, in lower case."""
    decided: dict[tuple[str, str], None] = field(default_factory=dict)
    """The decisions that the query uses: alias and column."""
    conditions: list[exp.Expr] = field(default_factory=list)
    """The conjuncts of WHERE and ON."""
    group: list[exp.Expr] = field(default_factory=list)
    is_grouped: bool = False
    """Whether the query has GROUP BY or an aggregate."""
    inner: list[Query] = field(default_factory=list)
    """The subqueries."""
    optional: str | None = None
    """The alias of the table on the right of a LEFT JOIN."""
    matching: list[exp.Expr] = field(default_factory=list)
    """The ON conditions of that join, which are among ``conditions`` too."""

    def relations(self) -> dict[str, Relation]:
        """Return the tables of this query and all its subqueries, by alias."""
        return {alias: r for query in self.inner for alias, r in query.relations().items()} | self.sources

    @property
    def is_uncertain(self) -> bool:
        """Whether the result depends on decisions."""
        own = bool(self.decided) or any(relation.uncertain for relation in self.sources.values())
        return own or any(query.is_uncertain for query in self.inner)


@dataclass(frozen=True)
class Bound:
    """A statement whose names are resolved."""

    statement: Statement
    query: Query
    goal: exp.Expr | None
    relation: Relation | None
    """For a view, the relation that later statements can select from."""
    texts: dict[tuple[str, ...], str] = field(default_factory=dict, compare=False)
    """A cache of the SQL generated for this statement, by the selected items."""

    @property
    def name(self) -> str:
        """The name of the constraint."""
        return self.statement.name

    def columns(self) -> Iterator[tuple[exp.Column, Relation]]:
        """Yield each use of a column in the statement, with its table."""
        relations = self.query.relations()
        for part in (self.query.tree, self.goal):
            for column in part.find_all(exp.Column) if part is not None else ():
                if column.table in relations:
                    yield column, relations[column.table]

    @contextmanager
    def converting_errors(self) -> Iterator[None]:
        """Convert errors of SQLite and overflows in this block to :class:`DataError`.

        If SQLite refused the statement, the cause is a :class:`PolicyError` with its position.
        """
        try:
            yield
        except sqlite3.Error as error:
            if "interrupted" in str(error):
                raise
            place = self.statement.text.error_at(str(error), self.statement.select, self.name)
            raise DataError(f"{self.name}: {error}") from place
        except OverflowError as error:
            raise DataError(f"{self.name}: the numbers are too large to add up: use a larger unit") from error


def conjuncts(condition: exp.Expr | None) -> Iterator[exp.Expr]:
    """Yield the operands of a chain of ANDs."""
    if isinstance(condition, exp.Paren):
        yield from conjuncts(condition.this)
    elif isinstance(condition, exp.And):
        yield from conjuncts(condition.left)
        yield from conjuncts(condition.right)
    elif condition is not None:
        yield condition


def find_join_columns(query: Query) -> Iterator[tuple[str, str]]:
    """Yield the table and name of each column in an equality join, which is worth an index."""
    for inner in query.inner:
        yield from find_join_columns(inner)
    for condition in query.conditions:
        if isinstance(condition, exp.EQ) and all(
            isinstance(side, exp.Column) for side in condition.iter_expressions()
        ):
            for column in condition.find_all(exp.Column):
                if column.table in query.sources:
                    yield query.sources[column.table].name, column.name


class Binder:
    """Resolves the names of one statement."""

    def __init__(
        self, statement: Statement, relations: Mapping[str, Relation], tables: Sequence[str] = ()
    ) -> None:
        self._statement = statement
        self._relations = relations
        """By name in lower case."""
        self._tables = tables
        """The names of all tables of the database, for errors."""
        self._aliases = 0

    def bind(self) -> Bound:
        """Resolve all names. Raises :class:`PolicyError`."""
        select = self._statement.select.copy()
        goal = self._statement.goal.copy() if self._statement.goal is not None else None
        if goal is not None:
            goal = self._expand_capacity(select, goal)
        # the goal is bound as a part of the query, so that it can use its tables
        holder = exp.Paren(this=goal) if goal is not None else None
        query = self._query(select, None, holder)
        bound_goal = holder.this if holder is not None else None
        if query.is_uncertain:
            self._check_supported(query, [bound_goal] if bound_goal is not None else [])
        elif bound_goal is not None and (distinct := query.tree.args.get("distinct")):
            self._fail("DISTINCT is not supported with CHECK or MAXIMIZE", _first(distinct, query.tree))
        return Bound(self._statement, query, bound_goal, self._view(query) if goal is None else None)

    def _fail(self, problem: str, node: exp.Expr) -> NoReturn:
        raise self._statement.text.error_at(problem, node, self._statement.name)

    def _expand_capacity(self, select: exp.Select, goal: exp.Expr) -> exp.Expr:
        """Expand ``capacity_constraint`` into WHERE, GROUP BY and a sum."""
        call = goal.left if isinstance(goal, exp.EQ) and isinstance(goal.right, exp.Boolean) else goal
        if not isinstance(call, exp.Anonymous) or call.name.lower() != "capacity_constraint":
            return goal
        if len(call.expressions) != 4 or select.args.get("group") is not None:
            self._fail("write capacity_constraint(item, place, demand, capacity), without GROUP BY", call)
        item, place, demand, capacity = call.expressions
        select.where(exp.EQ(this=item.copy(), expression=place.copy()), copy=False)
        select.group_by(place.copy(), capacity.copy(), copy=False)
        return exp.LTE(this=exp.Sum(this=demand), expression=capacity)

    # queries

    def _query(self, select: exp.Select, outer: Query | None, goal: exp.Paren | None = None) -> Query:
        query = Query(select, outer)
        if select.args.get("with_") is not None:
            self._fail("WITH is not supported: write a constraint without CHECK, and use its name", select)
        tables = [select.args["from_"].this] if select.args.get("from_") else []
        joins = select.args.get("joins") or []
        for table in [*tables, *(join.this for join in joins)]:
            self._source(table, query)
        for join in joins:
            if join.args.get("using") or join.method:
                self._fail("JOIN with USING or NATURAL is not supported: write ON", join)
            if join.args.get("on") is not None:
                self._bind_children(join.args["on"].parent, query, only=join.args["on"])
                query.conditions += conjuncts(join.args["on"])
            if join.side == "LEFT":
                query.optional, query.matching = join.this.alias, list(conjuncts(join.args.get("on")))
        if (where := select.args.get("where")) is not None:
            self._bind_children(where, query)
            query.conditions += conjuncts(where.this)
        if goal is None:
            self._expand_stars(select, query)
            for item in list(select.expressions):
                self._replace(item, query)
        else:
            self._bind_children(goal, query)
            select.set("expressions", [exp.Literal.number(1)])
        self._group(select, query, goal)
        for clause in ("having", "order", "qualify"):
            if select.args.get(clause) is not None:
                self._bind_children(select.args[clause], query)
        return query

    def _source(self, table: exp.Expr, query: Query) -> None:
        if not isinstance(table, exp.Table) or not isinstance(table.this, exp.Identifier):
            self._fail("FROM takes names of tables: write a constraint without CHECK for a subquery", table)
        if table.args.get("db") is not None:
            self._fail(f"write {table.name!r} without the name of its database", table)
        relation = self._relations.get(table.name.lower())
        if relation is None:
            meant = self._suggest(table.name, [*self._relations, *self._tables])
            self._fail(f"there is no table {table.name!r}{meant}", table)
        name = table.alias_or_name
        if name.lower() in query.names:
            self._fail(f"two tables are called {name!r}: give one another alias", table)
        self._aliases += 1
        alias = f"t{self._aliases}"
        query.sources[alias] = relation
        query.names[name.lower()] = alias
        table.set("alias", exp.TableAlias(this=exp.to_identifier(alias)))
        table.set("this", exp.to_identifier(relation.name, quoted=True))

    def _group(self, select: exp.Select, query: Query, goal: exp.Paren | None) -> None:
        group = select.args.get("group")
        if group is not None:
            if {key for key, value in group.args.items() if value} - {"expressions"}:
                self._fail("GROUP BY takes expressions only", group)
            self._bind_children(group, query)
            query.group = list(group.expressions)
            for item in query.group:
                if isinstance(item, exp.Literal) and not item.is_string:
                    self._fail("write the column after GROUP BY, not its number", item)
        parts = [goal.this] if goal is not None else list(select.expressions)
        aggregates = any(True for part in parts for _ in own_aggregates(part))
        query.is_grouped = group is not None or aggregates
        if not query.is_grouped:
            return
        # if a table's key is in GROUP BY, its other columns are constant within each group
        for alias, relation in query.sources.items():
            columns = [item for item in query.group if isinstance(item, exp.Column)]
            keys = {column.name for column in columns if column.table == alias}
            if relation.key and keys >= set(relation.key):
                loose = {c.name for part in parts for c in loose_columns(part) if c.table == alias}
                query.group += [_column(alias, name, query.tree) for name in sorted(loose - keys)]
        known = {column.sql() for column in query.group}
        for part in parts:
            for column in loose_columns(part, known):
                if column.table in query.sources:
                    self._fail(f"{column.name} is neither in GROUP BY nor in an aggregate", column)
        if group is not None:
            group.set("expressions", [item.copy() for item in query.group])

    def _view(self, query: Query) -> Relation:
        columns: dict[str, str] = {}
        computed, fixed = set(), set()
        origins = {}
        for item in query.tree.expressions:
            name = item.alias_or_name
            if not name:
                self._fail("a column of a view needs a name: write AS name", item)
            if name.lower() in (column.lower() for column in columns):
                self._fail(f"two columns are called {name!r}: write AS name", item)
            inner = item.unalias()
            columns[name] = self._type(inner, query)
            if depends(inner, query):
                computed.add(name)
            if isinstance(inner, exp.Column) and (origin := query.sources[inner.table].origin(inner.name)):
                origins[name] = origin
                if inner.table != query.optional and query.sources[inner.table].is_fixed(inner.name):
                    fixed.add(name)
        return Relation(
            self._statement.name,
            columns,
            uncertain=query.is_uncertain,
            computed=frozenset(computed),
            origins=origins,
            fixed=frozenset(fixed),
            omits_empty=bool(query.group and query.decided) and query.optional is None,
        )

    def _type(self, item: exp.Expr, query: Query) -> str:
        if isinstance(item, exp.Column) and item.table in query.sources:
            return query.sources[item.table].columns.get(item.name.removeprefix(PREVIOUS), "")
        return ""

    # expressions

    def _bind_children(self, node: exp.Expr, query: Query, only: exp.Expr | None = None) -> None:
        for child in list(node.iter_expressions()):
            if only is None or child is only:
                self._replace(child, query)

    def _replace(self, node: exp.Expr, query: Query) -> None:
        if isinstance(node, exp.Column):
            node.replace(self._column(node, query))
        elif isinstance(node, exp.Select):
            inner = self._query(node, query)
            node.meta["query"] = len(query.inner)
            query.inner.append(inner)
        elif isinstance(node, exp.Anonymous) and node.name.lower() == "previous":
            self._previous(node, query)
        else:
            if isinstance(node, exp.Anonymous) and node.name.lower() == "capacity_constraint":
                self._fail(
                    "capacity_constraint(item, place, demand, capacity) must be all that follows CHECK", node
                )
            is_test = isinstance(node, exp.Anonymous) and node.name.lower() in GROUP_TESTS
            if is_test and len(node.expressions) != 1:
                self._fail(f"{node.name}() takes one value", node)
            if isinstance(node, exp.Count) and node.this is None:
                self._fail("write count(*)", node)
            self._bind_children(node, query)

    def _previous(self, node: exp.Anonymous, query: Query) -> None:
        arguments = node.expressions
        if len(arguments) == 1 and isinstance(arguments[0], exp.Column):
            where = self._find_owner(arguments[0], query)
            if where is not None:
                owner, alias, name = where
                if name in owner.sources[alias].decisions:
                    node.replace(_column(alias, PREVIOUS + name, arguments[0]))
                    return
        self._fail("previous() takes one column whose name begins with controllable__", node)

    def _column(self, column: exp.Column, query: Query) -> exp.Column:
        where = self._find_owner(column, query)
        if where is None:
            known = [name for relation in query.sources.values() for name in relation.columns]
            if column.table and column.table.lower() not in query.names and query.outer is None:
                self._fail(f"no table {column.table!r} is in FROM", column)
            self._fail(f"there is no column {column.name!r}{self._suggest(column.name, known)}", column)
        owner, alias, name = where
        if name in owner.sources[alias].decisions:
            owner.decided[alias, name] = None
        return _column(alias, name, column)

    def _find_owner(self, column: exp.Column, query: Query) -> tuple[Query, str, str] | None:
        """Return the query, alias and spelling that a column refers to, innermost query first."""
        scope: Query | None = query
        while scope is not None:
            found = [
                (scope, alias, name)
                for shown, alias in scope.names.items()
                if not column.table or column.table.lower() == shown
                if (name := scope.sources[alias].column(column.name)) is not None
            ]
            if len(found) > 1:
                self._fail(f"{column.name!r} is in several tables: write the table before it", column)
            if found:
                return found[0]
            scope = scope.outer
        return None

    def _expand_stars(self, select: exp.Select, query: Query) -> None:
        items: list[exp.Expr] = []
        for item in select.expressions:
            if isinstance(item, exp.Star) or (
                isinstance(item, exp.Column) and isinstance(item.this, exp.Star)
            ):
                only = item.table.lower() if isinstance(item, exp.Column) else None
                items += [
                    exp.column(name, shown, quoted=True)
                    for shown, alias in query.names.items()
                    if only is None or only == shown
                    for name in query.sources[alias].columns
                ]
            else:
                items.append(item)
        # an aggregate without GROUP BY has a row even if nothing else has
        counts = any(is_aggregate(part) for item in items for part in item.walk())
        if query.outer is not None and isinstance(select.parent, exp.Exists) and not counts:
            items = [exp.Literal.number(1)]
        select.set("expressions", items)

    def _suggest(self, name: str, known: Sequence[str]) -> str:
        close = get_close_matches(name.lower(), known, 1)
        return f"; did you mean {close[0]!r}?" if close else ""

    # restrictions on queries with decisions

    def _check_supported(self, query: Query, goal: Sequence[exp.Expr] = ()) -> None:
        for part in (*query.tree.expressions, *query.conditions, *query.group, *goal):
            self._reject_functions(part)
        self._reject_collations([*query.group, *(each for part in goal for each in own_aggregates(part))])
        for clause, value in query.tree.args.items():
            if value and clause not in CLAUSES:
                shown = clause.rstrip("_").upper()
                self._fail(f"{shown} is not supported in a query with decisions", _first(value, query.tree))
        self._check_joins(query)
        for inner in query.inner:
            if inner.is_uncertain:
                self._check_supported(inner)
                around = inner.tree.parent
                if isinstance(around, exp.Subquery):
                    around = around.parent
                if inner.is_grouped:
                    self._fail(
                        "an aggregate in a subquery with decisions is not supported: write a view", inner.tree
                    )
                if not isinstance(around, exp.Exists | exp.In):
                    self._fail(
                        "a subquery with decisions can only follow IN or EXISTS: write a view", inner.tree
                    )

    def _check_joins(self, query: Query) -> None:
        joins = query.tree.args.get("joins") or []
        for join in joins:
            if not join.side:
                continue
            if join.side != "LEFT":
                self._fail(
                    f"{join.side} JOIN is not supported in a query with decisions: use LEFT JOIN", join
                )
            if join is not joins[-1] or query.outer is not None:
                self._fail(
                    "a LEFT JOIN with decisions must be the last join of the main query: write a view", join
                )
            if any(inner.is_uncertain for inner in query.inner) or any(
                depends(c, query) for c in query.matching
            ):
                self._fail(
                    "a LEFT JOIN cannot be combined with a subquery with decisions, or be ON a value that is "
                    "computed from them: write a view",
                    join,
                )

    def _reject_collations(self, parts: Sequence[exp.Expr]) -> None:
        """Refuse COLLATE in groups and aggregates, whose values Python compares."""
        for part in parts:
            if (collation := part.find(exp.Collate)) is not None:
                self._fail("COLLATE is not supported here: write lower() or rtrim() instead", collation)

    def _reject_functions(self, node: exp.Expr) -> None:
        """Refuse aggregate and window functions that the solver does not support."""
        for part in node.walk(prune=lambda n: isinstance(n, exp.Select)):
            if isinstance(part, exp.Window):
                self._fail("WINDOW functions are not supported in a query with decisions", part)
            is_group_function = isinstance(part, exp.AggFunc) and not isinstance(part, AGGREGATES)
            is_other = isinstance(part, exp.Anonymous) and part.name.lower() in list_functions(aggregate=True)
            if is_group_function or is_other:
                self._fail(f"{describe(part)} is not supported in a query with decisions", part)


def describe(node: exp.Expr) -> str:
    """Return the name of a construct for an error message."""
    if isinstance(node, exp.Func):
        return f"{(node.name if isinstance(node, exp.Anonymous) else node.sql_name()).upper()}()"
    return type(node).__name__.upper()


def depends(node: exp.Expr, query: Query) -> bool:
    """Return whether an expression depends on decisions beyond the choices that make up its row."""
    for part in node.walk(prune=lambda n: isinstance(n, exp.Select)):
        if isinstance(part, exp.Select) and "query" in part.meta:
            if query.inner[part.meta["query"]].is_uncertain:
                return True
        elif is_aggregate(part) and query.is_uncertain:
            return True
        elif isinstance(part, exp.Column):
            scope: Query | None = query
            while scope is not None and part.table not in scope.sources:
                scope = scope.outer
            if scope is not None and part.name in scope.sources[part.table].computed:
                return True
    return False


def is_aggregate(node: exp.Expr) -> bool:
    """Return whether an expression is an aggregate call."""
    if isinstance(node, exp.Min | exp.Max) and node.expressions:
        return False  # with several arguments these are functions of one row
    if isinstance(node, exp.Anonymous):
        return node.name.lower() in GROUP_TESTS or node.name.lower() in list_functions(aggregate=True)
    return isinstance(node, exp.AggFunc)


def own_aggregates(node: exp.Expr) -> Iterator[exp.Expr]:
    """Yield the aggregates of a query, excluding those in subqueries."""
    for part in node.walk(prune=lambda n: isinstance(n, exp.Select | exp.Window) or is_aggregate(n)):
        if is_aggregate(part):
            yield part


def loose_columns(node: exp.Expr, known: set[str] | frozenset[str] = frozenset()) -> Iterator[exp.Column]:
    """Yield the columns outside of aggregates and outside of the ``known`` expressions."""
    for part in node.walk(prune=lambda n: isinstance(n, exp.Window) or is_aggregate(n) or n.sql() in known):
        if isinstance(part, exp.Column) and part.sql() not in known:
            yield part


def _column(alias: str, name: str, origin: exp.Expr) -> exp.Column:
    """Build ``alias.name`` with the source position of ``origin``."""
    identifier = exp.to_identifier(name, quoted=True)
    starts = [part.meta["start"] for part in origin.walk() if "start" in part.meta]
    identifier.meta["start"] = min(starts, default=0)
    return exp.Column(this=identifier, table=exp.to_identifier(alias))


def _first(value: object, fallback: exp.Expr) -> exp.Expr:
    items = value if isinstance(value, list) else [value]
    return next((item for item in items if isinstance(item, exp.Expr)), fallback)
