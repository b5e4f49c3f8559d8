"""The reference of metrics, counters and log events."""

from collections.abc import Iterable, Iterator

from docs.generate.log_events import FIELDS, LEVELS, MEANINGS, Logged, logged_by
from docs.generate.markdown import table
from docs.generate.promised import is_promised_counter, is_promised_event
from docs.generate.source import ROOT
from rapid._base.counters import COUNTERS
from rapid.integrations.metrics import ALERTED, METRICS, label_of


def sections() -> Iterator[str]:
    """Yield the paragraphs of the page."""
    yield "# Metrics, counters and log events"
    yield "[Monitoring](../operations/monitoring.md) shows how to export them and what to alert on."
    yield (
        "The metrics, spans, log events and counters above [Diagnostics](#diagnostics) are\n"
        "[promised](../upgrading.md#what-stays-the-same): build alerts and dashboards on them."
    )
    yield "## Metrics"
    attributes = dict.fromkeys(f"`{name}`" for metric in METRICS for name in metric.attributes)
    yield f"In OpenTelemetry, the labels are the attributes {', '.join(attributes)}."
    yield table(("Prometheus", "OpenTelemetry", "kind", "meaning"), _metrics())
    yield "## Spans"
    yield (
        "With OpenTelemetry, each view change creates a span `rapid.view_change` with the attributes\n"
        "`rapid.cluster.id`, `rapid.cluster.size` and `rapid.view.version`. The attributes\n"
        "`rapid.view.joined`, `.removed` and `.updated` each list up to 64 addresses, and each has a\n"
        "matching `.count`. After a `ViewGap`, the span has `rapid.view.skipped` instead of these lists."
    )
    yield "## Log events"
    yield (
        "If logging is not configured, the library prints errors, and problems with singletons and\n"
        "shards. It also prints one line with the likely cause for a lost quorum, an eviction, a second\n"
        "cluster, blocked work, or a peer with a different secret."
    )
    yield (
        "It also warns when a first join takes more than 5 s. The warning waits for `join_warning` while\n"
        "the cluster is still forming or admitting the member, or the witness lists no running seed."
    )
    yield (
        "Log handlers run on a separate thread, but see the context variables of the code that has\n"
        "logged, such as its request's user and trace. If 1,000 records are waiting, further ones are\n"
        "dropped and counted."
    )
    order = list(LEVELS.values())
    events = sorted(logged_by(ROOT / "rapid"), key=lambda one: (order.index(one.level), one))
    events = [logged for logged in events if is_promised_event(logged.event)]
    yield _tabulate_events(events)
    yield "## Counters"
    yield (
        "Each key of `cluster.stats` is also a metric, once it is above zero. The part after a colon\n"
        'becomes a label: `dropped:queue` is `rapid_dropped_total{reason="queue"}` in Prometheus, and\n'
        "`rapid.dropped` with the attribute `rapid.reason` in OpenTelemetry."
    )
    yield f"For alert rules, these are exported from zero: {', '.join(f'`{name}`' for name in ALERTED)}."
    yield _tabulate_counters(filter(is_promised_counter, COUNTERS))
    yield "## Diagnostics"
    yield (
        "All other log events and counters help to find the cause of a problem. Any release may rename or\n"
        "remove them without an upgrade step. In the source, `docs/generate/log_events.toml` explains each\n"
        "event and field, and `rapid/_base/counters.py` each counter."
    )
    yield "## Fields"
    yield (
        "An event omits a field that does not apply, such as `remedy`. A list of more than 20 endpoints\n"
        "ends in one entry such as `480 more`."
    )
    names = sorted({name for event in events for name in event.fields})
    yield table(("field", "meaning"), ((f"`{name}`", FIELDS.get(name, "")) for name in names))


def _tabulate_events(events: Iterable[Logged]) -> str:
    """Give each event one row, with the levels and fields of all calls that log it."""
    calls: dict[str, list[Logged]] = {}
    for one in events:
        calls.setdefault(one.event, []).append(one)
    rows = (
        (
            f"`{event}`",
            " or ".join(dict.fromkeys(one.level for one in same)),
            ", ".join(f"`{name}`" for name in sorted({name for one in same for name in one.fields})),
            MEANINGS.get(event, ""),
        )
        for event, same in calls.items()
    )
    return table(("event", "level", "fields", "meaning"), rows)


def _tabulate_counters(names: Iterable[str]) -> str:
    return table(("counter", "what it counts"), ((f"`{name}`", COUNTERS[name]) for name in names))


def _metrics() -> Iterator[tuple[str, ...]]:
    for metric in METRICS:
        labels = ",".join(map(label_of, metric.attributes))
        name = metric.name.replace(".", "_") + ("_total" if metric.kind == "counter" else "")
        name += f"{{{labels}}}" if labels else ""
        yield f"`{name}`", f"`{metric.name}`", metric.kind, f"{metric.description}."
