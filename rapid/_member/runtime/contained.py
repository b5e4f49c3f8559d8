"""Contains exceptions that code of the application raises when the library calls it."""

from collections.abc import Callable
from functools import cache
from logging import WARNING
from types import FunctionType, MethodType

from rapid._base.callables import checked_plain, refuse_coroutine
from rapid._base.log import log
from rapid.detection.failure_detector import FailureDetectorFactory
from rapid.errors import SettingsError

DETECTOR_REPLACED = "the failure detector raised and is replaced by the default one"
"""The log event for a member's first replaced failure detector. Later replacements are only counted."""


@cache
def _warn_of_none(name: str) -> None:
    remedy = "return True or False; None counts as False, so failed members may never be removed"
    log.report(WARNING, "the failure detector's verdict is None", failure_detector=name, remedy=remedy)


class ContainedDetector:
    """A failure detector of the application. The default one replaces it as soon as it raises.

    The same happens when ``make`` itself raises. ``failed()`` is called for each replacement, and returns
    whether it is the first.

    The protocol may read ``faulty`` at any time, so this wrapper caches it. It reads the application's
    ``faulty`` only after a missed probe, or after any probe while the subject counts as faulty.
    """

    def __init__(
        self, make: FailureDetectorFactory, default: FailureDetectorFactory, failed: Callable[[], bool]
    ) -> None:
        self._make = make
        self._default = default
        self._failed = failed
        self.faulty = False
        """Whether the subject counts as failed. A replacement detector starts without a history."""
        try:
            self._failure_detector = make()
        except BaseException as error:
            self._replace(error)

    def record(self, answered: bool, now: float) -> None:
        try:
            self._record(answered, now)
        except BaseException as error:
            self._replace(error)
            self._record(answered, now)

    def _record(self, answered: bool, now: float) -> None:
        record: Callable[[bool, float], object] = self._failure_detector.record
        refuse_coroutine("failure_detector", record, record(answered, now))
        if self.faulty or not answered:
            verdict: object = checked_plain("failure_detector", "faulty", self._failure_detector.faulty)
            if isinstance(verdict, FunctionType | MethodType):
                raise TypeError(f"faulty is {verdict!r}; expected True or False")
            if verdict is None:  # some detectors mean False by it, so it cannot be refused
                _warn_of_none(type(self._failure_detector).__qualname__)
            self.faulty = bool(verdict)

    def _replace(self, error: BaseException) -> None:
        self._failure_detector = self._default()
        if not self._failed():
            return
        if isinstance(error, TypeError | AttributeError | SettingsError):
            # a bug in the application's class, which its author must see even without a log configuration
            log.report(WARNING, DETECTOR_REPLACED, failure_detector=repr(self._make), exc_info=error)
        else:
            log.warning(DETECTOR_REPLACED, failure_detector=repr(self._make), exc_info=error)
