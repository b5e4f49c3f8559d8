"""The context manager ``rapid.schedule``: a singleton whose owner runs a job at each tick.

The schedule's *record* is an agreed value that holds its progress. The owner *claims* a tick by writing it to
the record with compare-and-set, and only then runs the job. A *rule* is the period or cron expression.
"""
