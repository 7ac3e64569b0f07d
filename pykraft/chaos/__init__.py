"""Defines cluster faults and fault schedules, and decides whether an application has survived a schedule."""
