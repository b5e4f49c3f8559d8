"""Lists, resets and deletes the records of schedules, from any member."""

from collections import Counter
from collections.abc import Callable
from datetime import UTC
from difflib import get_close_matches
from logging import INFO

from rapid._base.log import log
from rapid._member.process.clock import wall_clock_ns
from rapid._member.ticks.peers import CLOCK_TOLERANCE, Entered, ask
from rapid._member.ticks.record import PREFIX, VERSION, Progress, find_era
from rapid._member.ticks.rules import read_rule, to_datetime
from rapid._member.ticks.status import ScheduleStatus
from rapid.errors import SettingsError
lazy from rapid._member.runtime.services import Services
lazy from rapid.overlay.agreed_values import Value
lazy from rapid.overlay.member import Endpoint

_UNREADABLE = (ValueError, TypeError, AttributeError, OverflowError)


async def list_schedules(services: Services, seconds: float) -> tuple[ScheduleStatus, ...]:
    """Return the status of each schedule, from its record and from the members that answer in time."""
    view = services.require_view()
    offered = [
        (endpoint, offer.name)
        for endpoint, offers in view.offers.items()
        for offer in offers
        if offer.kind == "singleton" and offer.name.startswith(PREFIX) and offer.active
    ]
    members, counts = dict(offered), Counter(name for _, name in dict.fromkeys(offered))
    entered: dict[str, dict[Endpoint, Entered]] = {}
    for endpoint, answer in (await ask(services.calls, members, None, seconds)).items():
        for name, theirs in answer.schedules.items():
            entered.setdefault(PREFIX + name, {})[endpoint] = theirs
    now = _read_clock(services)
    records = _list_records(services)
    return tuple(_describe(value, now, counts[value.name], entered.get(value.name, {})) for value in records)


async def reset_schedule(services: Services, name: str) -> None:
    """Replace a schedule's record by one without history, so that it continues with its next tick."""

    def create(value: Value) -> bytes:
        now = _read_clock(services)
        try:
            position = Progress.decode(value.data).position
        except _UNREADABLE:
            position = now
        if now < position <= now + CLOCK_TOLERANCE:
            now = position  # the owner's clock is a little ahead, and has started that tick
        return Progress(now, version=VERSION, era=find_era(services.require_view()), since=now).encode()

    await _replace(services, name, create)
    log.report(INFO, "a schedule was reset", schedule=name)


async def delete_schedule(services: Services, name: str) -> None:
    """Delete a schedule's record, which makes room for another agreed value."""
    await _replace(services, name, lambda value: None)
    log.report(INFO, "a schedule was deleted", schedule=name)


async def _replace(services: Services, name: str, create: Callable[[Value], bytes | None]) -> None:
    if not isinstance(name, str):
        raise SettingsError("name", f"{name!r:.120} is not a str")
    if (value := services.require_view().agreed_values.get(PREFIX + name)) is None:
        known = [one.name.removeprefix(PREFIX) for one in _list_records(services)]
        close = get_close_matches(name[:200].removeprefix(PREFIX), known, 1)
        advice = f"did you mean {close[0]!r}?" if close else "list them with 'rapid schedules'"
        raise SettingsError("name", f"the cluster has no schedule {name!r:.120}; {advice}")
    # retry, because a tick may change the record first
    while value is not None and await services.compare_and_set(value.name, value, create(value)) is None:
        value = services.require_view().agreed_values.get(value.name)


def _list_records(services: Services) -> list[Value]:
    return [value for value in services.require_view().agreed_values if value.name.startswith(PREFIX)]


def _describe(value: Value, now: int, members: int, entered: dict[Endpoint, Entered]) -> ScheduleStatus:
    name = value.name.removeprefix(PREFIX)
    try:
        record = Progress.decode(value.data)
        position = to_datetime(record.position, UTC)
    except _UNREADABLE:
        return ScheduleStatus(
            name, None, None, None, None, members, None, False, "its record is damaged; reset it"
        )
    is_ahead = record.position > now + CLOCK_TOLERANCE
    ticks = read_rule(record.rule) if record.rule else None
    after = now if is_ahead else max(now, record.position)
    following = None if ticks is None else to_datetime(record.find_open(ticks, after), UTC)
    running = next((endpoint for endpoint, theirs in entered.items() if theirs.running is not None), None)
    hung = any(theirs.hung for theirs in entered.values())
    jobs = sorted({f"{theirs.job} ({theirs.rule})" for theirs in entered.values()})
    problems = {
        "its job does not end": hung,
        f"members differ: {', '.join(jobs[:3])}": len(jobs) > 1,
        "its record lies in the future": is_ahead,
        "no member runs it": not members,
    }
    problem = "; ".join(text for text, applies in problems.items() if applies) or None
    return ScheduleStatus(
        name, record.rule or None, record.job or None, position, following, members, running, hung, problem
    )


def _read_clock(services: Services) -> int:
    with services.environment.entered():
        return wall_clock_ns() // 1000
