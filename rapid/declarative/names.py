"""Resolves the tables and columns of a statement."""

from collections.abc import Mapping, Sequence
from difflib import get_close_matches
from typing import NoReturn

from sqlglot import exp

from rapid.declarative.policy import Statement
from rapid.declarative.queries import (
    GROUP_TESTS,
    Bound,
    Query,
    conjuncts,
    depends,
    is_aggregate,
    loose_columns,
    own_aggregates,
)
from rapid.declarative.restrictions import Restrictions
from rapid.declarative.tables import PREVIOUS, Relation


class Binder:
    """Resolves the table and column names in one policy statement against the database's schema."""

    def __init__(
        self, statement: Statement, relations: Mapping[str, Relation], tables: Sequence[str] = ()
    ) -> None:
        self._statement = statement
        self._relations = relations
        """The tables and views that the statement may use, by lower-case name."""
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
        Restrictions(self._statement).check(query, bound_goal)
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
            self._fail(
                "FROM accepts only table names: write a constraint without CHECK for a subquery", table
            )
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
                self._fail("GROUP BY accepts only expressions", group)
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
                    self._fail_ungrouped(select, column)
        if group is not None:
            group.set("expressions", [item.copy() for item in query.group])

    def _fail_ungrouped(self, select: exp.Select, column: exp.Column) -> NoReturn:
        if self._statement.goal is None and (having := select.args.get("having")) is not None:
            advice = f"write CHECK instead; a view would need {column.name} in GROUP BY"
            self._fail(f"HAVING constrains nothing: {advice}", having)
        self._fail(f"{column.name} is neither in GROUP BY nor in an aggregate", column)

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
                self._fail(f"{column.name!r} is in several tables: qualify it with the table's name", column)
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


def _column(alias: str, name: str, origin: exp.Expr) -> exp.Column:
    """Build ``alias.name`` with the source position of ``origin``."""
    identifier = exp.to_identifier(name, quoted=True)
    starts = [part.meta["start"] for part in origin.walk() if "start" in part.meta]
    identifier.meta["start"] = min(starts, default=0)
    return exp.Column(this=identifier, table=exp.to_identifier(alias))
