"""Case C-CFG-09 tolerates stale DescribeAcls responses, since Kafka's authorizer applies changes with a delay."""

import math

import pytest

import pykraft.testing
from pykraft.conformance.report import Verdict, outcome
from tests.conformance.controller_runs import CASES, RELEASE, run_case

(ACL_CASE,) = (case for case in CASES if case.id == "C-CFG-09")


class LaggingAuthorizer:
    """Makes DescribeAcls return stale ACLs.

    `creation_lag` and `deletion_lag` are the numbers of stale responses after an ACL is created and deleted.
    """

    def __init__(self, *, creation_lag=0, deletion_lag=0):
        self.creation_lag, self.deletion_lag = creation_lag, deletion_lag
        self.resources = []

    def describe(self, _request, response):
        if response.resources and self.creation_lag:
            self.creation_lag -= 1
        elif not response.resources and self.deletion_lag:
            self.deletion_lag -= 1
        else:
            self.resources = response.resources
        response.resources = self.resources


def run_acl_case(authorizer, **options):
    with pykraft.testing.controller(
        authorizer_class_name="org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        allow_everyone_if_no_acl_found=True,
    ) as controller:
        controller.on("DescribeAcls", times=None, change=authorizer.describe)
        return run_case([controller], RELEASE, ACL_CASE, attempts=1, **options)


def test_the_acl_case_passes_if_describe_acls_is_only_briefly_stale():
    authorizer = LaggingAuthorizer(creation_lag=2, deletion_lag=2)
    result = run_acl_case(authorizer)
    assert result.verdict is Verdict.PASS, outcome(result)
    assert (authorizer.creation_lag, authorizer.deletion_lag) == (0, 0)


@pytest.mark.integration
def test_the_acl_case_fails_if_describe_acls_keeps_returning_a_deleted_acl():
    result = run_acl_case(LaggingAuthorizer(deletion_lag=math.inf), timeout_s=2)
    assert result.verdict is Verdict.FAIL
    assert "no ACL" in outcome(result)
