# Prometheus rules for the metrics of package otellock. They need a new sample at least once a minute.
groups:
  - name: distlock
    interval: 15s
    rules:
      # The counter grows every 5 s for each lock. The threshold ignores work that is only slow to stop, unless
      # many locks are lost at once.
      - alert: DistlockWorkWithoutLock
        expr: increase(distlock_overruns_total[2m]) > 5
        labels:
          severity: critical
        annotations:
          summary: "Work on {{ $labels.instance }} goes on without its lock in the group {{ $labels.distlock_group }}."
          description: "Restart {{ $labels.instance }}, since another process may be doing the same work. Then make the work stop when its context ends."

      # An instance that starts after an outage counts the skipped periods before its first sample, which
      # increase cannot see. The other lines find such a counter, also after its process has ended.
      - alert: DistlockPeriodSkipped
        expr: |
          increase(distlock_job_skipped_total[15m]) > 0
          or (max_over_time(distlock_job_skipped_total[15m]) > 0
            unless max_over_time(distlock_job_skipped_total[15m]) == last_over_time(distlock_job_skipped_total[1h] offset 15m))
        labels:
          severity: warning
        annotations:
          summary: "A job in the group {{ $labels.distlock_group }} has skipped a period."
          description: "The log of {{ $labels.instance }} names the period. Find out whether the job failed, took too long or had no instance, and make up for the work if it is needed."

      # A loss by Close is part of a shutdown. The last lines find a loss before the first sample. Like the rule above, this
      # one misses an event if a restarted instance has its old count again by then, and repeats one after a gap of more
      # than an hour in the samples.
      - alert: DistlockLockLost
        expr: |
          increase(distlock_losses_total{error_type!="closed"}[15m]) > 0
          or (max_over_time(distlock_losses_total{error_type!="closed"}[15m]) > 0
            unless max_over_time(distlock_losses_total{error_type!="closed"}[15m])
              == last_over_time(distlock_losses_total{error_type!="closed"}[1h] offset 15m))
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has lost a lock in the group {{ $labels.distlock_group }}: {{ $labels.error_type }}."
          description: "Its log names the lock and the cause. Check whether the interrupted work was done again."

      # The range is shorter than the time of "for", so that a single failure or a short failover does not count.
      # Repeat and Lead report a failure about every 30 s, but an idle job can take five minutes to notice the first. The
      # rule misses an outage if a process uses neither, and makes few calls or only waits in Lock or Once.
      - alert: DistlockRequestsFail
        expr: increase(distlock_errors_total{error_type=~"lock_failed|lock_delayed|renewal_failed"}[2m]) > 0
        for: 3m
        labels:
          severity: critical
        annotations:
          summary: "Lock calls or renewals on {{ $labels.instance }} keep failing: {{ $labels.error_type }}."
          description: "Read its log, and run distlock check with its URL. If the server works, the calls may be wrong, as with an invalid name. Those are logged only at level Debug."

      # Lead tries again at least once a minute, so this also finds a leader that its fence refuses. Repeat soon makes too
      # few attempts, so a job also needs DistlockJobNotDone. The errors of work under Do, such as a handler's, do not count.
      - alert: DistlockWorkFails
        expr: increase(distlock_errors_total{error_type="job_failed"}[2m]) > 0
        for: 3m
        labels:
          severity: critical
        annotations:
          summary: "A job or the leader's work keeps failing on {{ $labels.instance }}."
          description: "Search its log for 'distlock: failed'. If a fence refuses the work, check that all instances have the same URL and prefix. After a change of the lock server, deploy with a larger generation."

      # This counts the renewals of locks that were older than 600 s. You can also choose 30, 120, 300, 1800, 3600, 14400
      # or 86400. Prometheus 3 adds ".0" to the label.
      - record: distlock:old_renewals:count
        expr: distlock_hold_age_seconds_count - ignoring (le) distlock_hold_age_seconds_bucket{le=~"600([.]0)?"}

      # A leader's lock is old too, but the instances that stand by neither wait nor give up. The last two lines find
      # a count that has changed or is new. Give leaders and long jobs their own groups, or the rule takes them for a hang
      # beside busy locks. It sees a lock at its renewals, so it misses a fixed lease, and comes and goes if renewals are
      # minutes apart. It also ends 10 minutes after the last caller gave up, even if the holder still hangs.
      - alert: DistlockLockHeldTooLong
        expr: |
          increase(distlock:old_renewals:count[5m]) > 0
          and on (distlock_backend, distlock_group) (
            distlock_wait_active > 0
            or (distlock_wait_duration_seconds_count{distlock_outcome="held"}
              unless distlock_wait_duration_seconds_count == distlock_wait_duration_seconds_count offset 10m)
          )
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has held a lock for ten minutes, and calls in its group {{ $labels.distlock_group }} wait or give up."
          description: "Find the lock with distlock list. If the work hangs, restart {{ $labels.instance }}."

      # This needs no metrics from the holder.
      - alert: DistlockLockStuck
        expr: |
          sum by (distlock_backend, distlock_group) (min_over_time(distlock_wait_active[10m]) and distlock_wait_active offset 10m) > 0
          unless sum by (distlock_backend, distlock_group) (increase(distlock_wait_duration_seconds_count{distlock_outcome="acquired"}[10m])) > 0
        labels:
          severity: warning
        annotations:
          summary: "Calls wait in the group {{ $labels.distlock_group }}, and none has got a lock for ten minutes."
          description: "Find the holder with distlock list. If its work hangs, restart it, or else take the lock away with distlock unlock."

      # Copy this rule for each job of Repeat, with its name and a time that is longer than its period plus one run.
      # The range must be longer than that time. For Once, use distlock_job_last_done_seconds and distlock_group, and
      # give the job a group of its own. The rule then fires only if the job was done at least once within the range.
      #
      # - alert: DistlockJobNotDone
      #   expr: time() - max by (distlock_job) (max_over_time(distlock_job_last_success_seconds{distlock_job="invoices"}[7d])) > 26 * 3600
      #   labels:
      #     severity: warning
      #   annotations:
      #     summary: "The job {{ $labels.distlock_job }} has not been done for 26 hours."
      #     description: "Check that an instance is running, and ask distlock inspect for the present attempt and the last failure."
