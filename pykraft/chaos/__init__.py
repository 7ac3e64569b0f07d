"""A cluster's faults by name, schedules of them, and the verdict on an application that has gone through one."""
