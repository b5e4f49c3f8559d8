"""The singleton whose owner runs a schedule."""

from rapid._features.work.singleton import singleton
lazy from rapid.overlay.member import Endpoint


class ScheduleSingleton(singleton):
    """A singleton that also tells its schedule about the other candidates, and can decline the work."""

    _outlasts_moves = True

    def find_peers(self) -> list[Endpoint]:
        """Return the other members that have entered this schedule."""
        me = self._services.endpoint
        members = self._cluster.view.offering("singleton", self._job.name).members
        return [member.endpoint for member in members if member.endpoint != me]

    def is_eligible(self) -> bool:
        """Return whether ``role`` and ``where`` allow this member to own the schedule."""
        if self._role is None and self._where is None:
            return True
        me = self._cluster.view.member(self._services.endpoint)
        if me is None or self._role not in (None, me.metadata.get("role")):
            return False
        return self._where is None or bool(self._where(me))

    def show_hang(self, *, hung: bool) -> None:
        self._require_entered().state.job_hangs = hung

    def decline(self) -> None:
        """Decline to own the schedule, so that it moves to another member if there is one."""
        self._require_entered().state.decline(self._job.name)
