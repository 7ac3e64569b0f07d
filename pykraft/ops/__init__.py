"""Operations on a running cluster: preflight checks, migration status, finalizing, handover to other controllers."""
