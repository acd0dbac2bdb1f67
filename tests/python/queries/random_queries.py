"""Seeded queries over the tables `a` and `b` of `random_events`."""

from collections.abc import Callable
from random import Random

from dialects import TIME, Insert, Isthmus, interval

JOINS = ("INNER", "LEFT", "RIGHT", "FULL")
WINDOW = "window_start, window_end"
# Expressions and their types.
Selected = list[tuple[str, str]]
BOUNDS = [("window_start", TIME), ("window_end", TIME)]


def inserts(seed: int, dialect: Isthmus) -> list[Insert]:
    """One query of each kind. A seed gives the same queries in every dialect."""
    generator = _Generator(Random(seed), dialect)
    kinds = {
        "filtered": generator.filtered(),
        "united": generator.united(),
        "tumbling": generator.aggregated(generator.tumbling),
        "hopping": generator.aggregated(generator.hopping),
        "sessions": generator.sessions(),
        "distinct_rows": generator.distinct_rows(),
        "top_rows": generator.top_rows(),
        "top_groups": generator.top_groups(),
        "two_levels": generator.two_levels(),
        "united_windows": generator.united_windows(),
    }
    for join in JOINS:
        kinds[f"window_{join.lower()}"] = generator.window_join(join)
        kinds[f"interval_{join.lower()}"] = generator.interval_join(join)
    return [
        Insert(name, {f"c{index}": kind for index, (_, kind) in enumerate(selected)},
               template.replace("@", _listed(selected)))
        for name, (selected, template) in kinds.items()
    ]


def _listed(selected: Selected) -> str:
    return ", ".join(f"{text} AS c{index}" for index, (text, _) in enumerate(selected))


class _Generator:
    """A query is its columns, and a text in which `@` stands for them."""

    def __init__(self, random: Random, dialect: Isthmus) -> None:
        self.random = random
        self.dialect = dialect

    def _either(self, depth: int, leaves: list[str], *branches: Callable[[], str]) -> str:
        if depth == 0 or self.random.random() < 0.25:
            return self.random.choice(leaves)
        return self.random.choice(branches)()

    def integer(self, depth: int = 2) -> str:
        random, below = self.random, depth - 1
        return self._either(
            depth, ["n", "n", "id"],
            lambda: f"({self.integer(below)} {random.choice('+-*')} {self.integer(below)})",
            lambda: f"({self.integer(below)} - {random.randint(1, 9)})",
            lambda: self.dialect.divide(self.integer(below), f"NULLIF({self.integer(0)}, 0)"),
            lambda: f"MOD({self.integer(below)}, {random.randint(2, 7)})",
            lambda: f"ABS({self.integer(below)})",
            lambda: f"COALESCE({self.integer(below)}, {random.randint(0, 5)})",
            lambda: f"CHAR_LENGTH({self.text(below)})",
            lambda: f"CASE WHEN {self.condition(below)} THEN {self.integer(below)} END",
        )

    def double(self, depth: int = 2) -> str:
        random, below = self.random, depth - 1
        return self._either(
            depth, ["x"],
            lambda: f"({self.double(below)} {random.choice('+-')} {self.integer(below)})",
            lambda: f"({self.double(below)} * {random.choice(['2', '0.5', '1.25'])})",
            lambda: f"({self.double(below)} / 4)",
            lambda: f"FLOOR({self.double(below)})",
            lambda: f"COALESCE({self.double(below)}, CAST({self.integer(below)} AS DOUBLE))",
        )

    def text(self, depth: int = 2) -> str:
        random, below = self.random, depth - 1
        return self._either(
            depth, ["k"],
            lambda: f"{random.choice(['UPPER', 'LOWER'])}({self.text(below)})",
            lambda: f"({self.text(below)} || CAST({self.integer(below)} AS STRING))",
            lambda: f"SUBSTRING({self.text(below)}, {random.randint(1, 3)}, {random.randint(1, 4)})",
            lambda: f"COALESCE({self.text(below)}, 'none')",
            lambda: f"CASE WHEN {self.condition(below)} THEN {self.text(below)} ELSE 'it''s' END",
        )

    def condition(self, depth: int = 2) -> str:
        random, below = self.random, depth - 1
        operator = random.choice(["<", "<=", ">", ">=", "<>"])
        return self._either(
            depth, ["f", "(n > 0)", "(x IS NOT NULL)", "(k <> 'red')"],
            lambda: f"({self.integer(below)} {operator} {random.randint(1, 12)})",
            lambda: f"({self.double(below)} {operator} {self.integer(below)})",
            lambda: f"({self.integer(below)} BETWEEN -3 AND {random.randint(3, 90)})",
            lambda: f"({self.text(below)} {random.choice(['IN', 'NOT IN'])} ('red', 'grün', 'none'))",
            lambda: f"({self.text(below)} LIKE '%e%')",
            lambda: f"({self.condition(below)} {random.choice(['AND', 'OR'])} {self.condition(below)})",
            lambda: f"(NOT {self.condition(below)})",
            lambda: f"({self.condition(below)} IS NOT TRUE)",
        )

    def _maybe(self, text: str) -> str:
        return text if self.random.random() < 0.5 else ""

    def _where(self) -> str:
        return self._maybe(f" WHERE {self.condition()}")

    def _table(self) -> str:
        return self.random.choice("ab")

    def _values(self) -> Selected:
        return [("id", "BIGINT"), (self.integer(), "BIGINT"), (self.double(), "DOUBLE"),
                (self.text(), "STRING"), (self.condition(), "BOOLEAN"), ("ts", TIME)]

    def _aggregates(self) -> Selected:
        extreme = self.random.choice(["MIN", "MAX"])
        return self.random.sample([
            ("COUNT(*)", "BIGINT"),
            (f"COUNT({self.double(1)})", "BIGINT"),
            (f"COUNT(DISTINCT {self.integer(1)})", "BIGINT"),
            (f"COUNT(DISTINCT {self.text(1)})", "BIGINT"),
            (f"COUNT(*) FILTER (WHERE {self.condition(1)})", "BIGINT"),
            (f"SUM({self.integer(1)})", "BIGINT"),
            (f"SUM({self.double(1)})", "DOUBLE"),
            ("SUM(DISTINCT n)", "BIGINT"),
            (self.dialect.average(self.integer(1)), "DOUBLE"),
            (f"AVG({self.double(1)})", "DOUBLE"),
            ("MAX(x) - MIN(x)", "DOUBLE"),
            (f"{extreme}({self.integer(1)})", "BIGINT"),
            (f"{extreme}({self.text(1)})", "STRING"),
            (f"{extreme}(ts)", TIME),
        ], self.random.randint(1, 5))

    def _having(self) -> str:
        conditions = ["COUNT(*) > 1", "SUM(n) > 5", "MAX(x) IS NULL OR MIN(n) < 4"]
        return self._maybe(f" HAVING {self.random.choice(conditions)}")

    def tumbling(self) -> Callable[[str], str]:
        size = self.random.choice([1, 2, 5, 7, 30])
        offset = self.random.choice([0, self.random.randrange(size)])
        return lambda table: self.dialect.tumble(table, "ts", size, offset)

    def hopping(self) -> Callable[[str], str]:
        slide = self.random.choice([1, 2, 3, 7])
        size = slide * self.random.randint(1, 4)
        return lambda table: self.dialect.hop(table, "ts", slide, size)

    def _windows(self) -> Callable[[str], str]:
        return self.random.choice([self.tumbling, self.hopping])()

    def filtered(self) -> tuple[Selected, str]:
        return self._values(), f"SELECT @ FROM {self._table()} WHERE {self.condition()}"

    def united(self) -> tuple[Selected, str]:
        second = f"SELECT {_listed(self._values())} FROM {self._table()}{self._where()}"
        return self._values(), f"SELECT @ FROM a{self._where()} UNION ALL {second}"

    def aggregated(self, windows: Callable[[], Callable[[str], str]]) -> tuple[Selected, str]:
        candidates = [("k", "STRING"), ("f", "BOOLEAN"), ("MOD(n, 3)", "BIGINT"), ("window_time", TIME)]
        keys = BOUNDS + self.random.sample(candidates, self.random.randint(0, 2))
        grouping = ", ".join(text for text, _ in keys)
        source = windows()(self._table()) + self._where()
        return keys + self._aggregates(), f"SELECT @ FROM {source} GROUP BY {grouping}{self._having()}"

    def sessions(self) -> tuple[Selected, str]:
        key, kind = self.random.choice([("k", "STRING"), ("k", "STRING"), ("n", "INT")])
        source = self.dialect.session(self._table(), "ts", key, self.random.choice([1, 2, 3, 9]))
        return ([(key, kind), *BOUNDS, *self._aggregates()],
                f"SELECT @ FROM {source} GROUP BY {key}, {WINDOW}{self._having()}")

    def distinct_rows(self) -> tuple[Selected, str]:
        return ([*BOUNDS, ("k", "STRING"), ("f", "BOOLEAN")],
                f"SELECT DISTINCT @ FROM {self._windows()(self._table())}{self._where()}")

    def _top(self, source: str, *order: str) -> str:
        """The last of `order` must be unique in a window."""
        choice = self.random.choice
        keys = [f"{key} {choice(['ASC', 'DESC'])} NULLS {choice(['FIRST', 'LAST'])}" for key in order]
        partition = WINDOW + self._maybe(", f")
        number = f"ROW_NUMBER() OVER (PARTITION BY {partition} ORDER BY {', '.join(keys)})"
        return (f"SELECT @ FROM (SELECT *, {number} AS rn FROM {source}) "
                f"WHERE rn <= {self.random.randint(1, 3)}")

    def top_rows(self) -> tuple[Selected, str]:
        return ([*BOUNDS, ("id", "BIGINT"), ("x", "DOUBLE"), ("rn", "BIGINT")],
                self._top(self._windows()(self._table()), self.random.choice("nxk"), "id"))

    def top_groups(self) -> tuple[Selected, str]:
        groups = (f"(SELECT {WINDOW}, k, f, SUM(n) AS total FROM {self._windows()(self._table())} "
                  f"GROUP BY {WINDOW}, k, f)")
        numbered = "(SELECT *, COALESCE(k, '') || COALESCE(LOWER(CAST(f AS STRING)), '') AS tie FROM {})"
        return ([*BOUNDS, ("k", "STRING"), ("total", "BIGINT"), ("rn", "BIGINT")],
                self._top(numbered.format(groups), "total", "tie"))

    def two_levels(self) -> tuple[Selected, str]:
        """Windows over the results of windows."""
        first = (f"SELECT window_time AS ts, k, COUNT(*) AS total FROM {self._windows()(self._table())} "
                 f"GROUP BY {WINDOW}, window_time, k")
        return ([*BOUNDS, ("SUM(total)", "BIGINT"), ("COUNT(DISTINCT k)", "BIGINT")],
                f"WITH fine AS ({first}) SELECT @ FROM {self._windows()('fine')} GROUP BY {WINDOW}")

    def united_windows(self) -> tuple[Selected, str]:
        both = f"SELECT * FROM a{self._where()} UNION ALL SELECT * FROM b"
        return (BOUNDS + self._aggregates(),
                f"WITH ab AS ({both}) SELECT @ FROM {self._windows()('ab')} GROUP BY {WINDOW}")

    def _match(self) -> str:
        keys = self.random.choice(["l.k = r.k", "l.n = r.n", "l.k = r.k AND l.f = r.f"])
        return keys + self._maybe(" AND " + self.random.choice(["l.x < r.x", "l.n + r.n > 6"]))

    def window_join(self, join: str) -> tuple[Selected, str]:
        windows = self._windows()
        left, right = (f"(SELECT * FROM {windows(table)}{self._where()})" for table in "ab")
        same = "l.window_start = r.window_start AND l.window_end = r.window_end"
        return ([("l.id", "BIGINT"), ("r.id", "BIGINT"), ("l.k", "STRING"), ("r.x", "DOUBLE"),
                 ("COALESCE(l.window_start, r.window_start)", TIME)],
                f"SELECT @ FROM {left} l {join} JOIN {right} r ON {same} AND {self._match()}")

    def interval_join(self, join: str) -> tuple[Selected, str]:
        low = self.random.randint(-6, 2)
        earliest, latest = (
            f"l.ts {'-' if seconds < 0 else '+'} {interval(abs(seconds))}" if seconds else "l.ts"
            for seconds in (low, low + self.random.randint(1, 6))
        )
        within = self.random.choice([
            f"r.ts BETWEEN {earliest} AND {latest}",
            f"r.ts > {earliest} AND r.ts <= {latest}",
            f"{earliest} <= r.ts AND {latest} > r.ts",
        ])
        right = self.random.choice("bbba")
        return ([("l.id", "BIGINT"), ("r.id", "BIGINT"), ("COALESCE(l.k, r.k)", "STRING"),
                 ("l.x + r.n", "DOUBLE"), ("CAST(r.ts AS TIMESTAMP(3))", TIME)],
                f"SELECT @ FROM a l {join} JOIN {right} r ON {self._match()} AND {within}")
