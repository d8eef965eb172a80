"""What Spark has run and stored. Its status lags behind its jobs, so each function first waits."""

HANG_S = 120


def wait_for_status(spark):
    """Wait until Spark's status shows all that has happened so far."""
    spark._jsc.sc().listenerBus().waitUntilEmpty(HANG_S * 1000)


def stored_ids(spark):
    """Return the ids of the RDDs that executors have stored."""
    wait_for_status(spark)
    # The result of `getPersistentRDDs` would itself keep them.
    return {info.id() for info in spark._jsc.sc().getRDDStorageInfo()}


def jobs_in_group(spark, group):
    """Return the `SparkJobInfo` of each job in this group."""
    wait_for_status(spark)
    tracker = spark.sparkContext.statusTracker()
    return [tracker.getJobInfo(job) for job in tracker.getJobIdsForGroup(group)]
