"""Carries out `pykraft chaos`: starts a cluster and the application for each run, and prints the results."""

import argparse
import random
import sys
from collections.abc import Callable, Mapping
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any, Final

import msgspec
import trio

from pykraft.chaos.faults import FailLogDir
from pykraft.chaos.report import ChaosReport, junit_xml, report_lines
from pykraft.chaos.schedule import Schedule
from pykraft.cli.cluster.process import AnyCluster, run_cluster
from pykraft.cli.shared.colour import Painter
from pykraft.cli.shared.common import CANNOT_RUN, CHECK_FAILED, DONE, say
from pykraft.cli.shared.signals import until_signal
from pykraft.common import real_time
from pykraft.common.terminal import one_line
from pykraft.common.written_files import write_private, write_whole
from pykraft.faults.rule import Rule
from pykraft.testing.avoided_problems import take_failures
from pykraft.testing.clusters.chaos.application import Application
from pykraft.testing.clusters.chaos.cluster_faults import SEEDS_DRAWN
from pykraft.testing.clusters.chaos.input_template import input_template
from pykraft.testing.clusters.chaos.options import ChaosOptions
from pykraft.testing.clusters.chaos.run import ChaosDriver
from pykraft.testing.clusters.client_calls import faults_of
from pykraft.toolkit.ui.clients_page import exported_clients

CHECK_INTERVAL_S: Final = 0.1


async def run_all(options: argparse.Namespace, schedule: Schedule | None) -> int:
    """Perform all chaos runs, unless a signal interrupts them. Print the verdict, and return the exit code."""
    runs = _Runs(options, schedule)
    async with until_signal() as nursery:

        async def run_and_end() -> None:
            await runs.run()
            nursery.cancel_scope.cancel()

        nursery.start_soon(run_and_end)
    if not runs.is_concluded:
        say(f"pykraft chaos: interrupted after {len(runs.reports)} of {options.runs} runs")
        return CANNOT_RUN
    if any(each.findings for each in runs.reports):
        return CHECK_FAILED
    return CANNOT_RUN if runs.has_no_page or any(each.no_verdict for each in runs.reports) else DONE


class _Runs:
    def __init__(self, options: argparse.Namespace, schedule: Schedule | None) -> None:
        self.reports: list[ChaosReport] = []
        self.is_concluded = self.has_no_page = False
        self._options = options
        self._values: Mapping[str, str] = {}
        """The addresses and files that the application gets of the running cluster."""
        self._schedule = schedule
        self._first_seed = random.randrange(SEEDS_DRAWN) if options.seed is None else options.seed
        self._run_options = ChaosOptions(
            seed=None,
            schedule=self._schedule,
            duration_s=options.duration,
            allow=options.allow,
            recreate_topics=options.recreate_topics,
            catch_up_s=options.catch_up,
            start_timeout_s=options.start_timeout,
            strict=options.strict,
            input=options.input,
            template=input_template(
                options.input_key, options.input_value, options.input_file, options.input_header, options.input_rate
            ),
            output_topic=options.output_topic,
            output_command=options.output_command,
            exactly_once=options.exactly_once,
            restarts=options.restarts,
            instances=options.instances,
            grace_period_s=options.grace_period,
        )
        _fit_cluster(options, self._schedule)

    async def run(self) -> None:
        while not self.is_concluded:
            await run_cluster(self._options, self._on_event, self._use)

    def _on_event(self, event: str, **fields: Any) -> None:
        if event == "ready":
            files = {f"{client}_properties": path for client, path in fields.get("client_files", {}).items()}
            zookeeper = {"zookeeper_connect": fields["zookeeper"]} if "zookeeper" in fields else {}
            self._values = {"bootstrap_servers": fields["bootstrap_servers"], **zookeeper, **files}
            labels = {"bootstrap_servers": "cluster", "zookeeper": "ZooKeeper"}
            labels |= {"ui": "web page", "control": "control", "control_token": "token"}
            say("; ".join(f"{label} {fields[name]}" for name, label in labels.items() if name in fields))
            for each in fields["left_out"]:
                say(one_line(each))

    async def _use(self, cluster: AnyCluster) -> None:
        options, seed = self._options, self._first_seed + len(self.reports) if self._schedule is None else None
        application = Application(
            options.command, self._values, sys.stderr.fileno() if options.json else None, options.instances
        )
        prepare = partial(faults_of(cluster).chaos_driver, replace(self._run_options, seed=seed), application)
        planned = list(cluster.rules) if options.faults else []
        spared = take_failures if options.like_kafka is None else list
        report = await _run_application(await trio.to_thread.run_sync(prepare), application, planned, spared)
        self.reports.append(report)
        if not options.json:
            painter = Painter()
            for line in ([], *report_lines(report)):
                painter.line(*line)
            sys.stdout.flush()
        if options.html and not any(each.findings for each in self.reports[:-1]):
            await trio.to_thread.run_sync(self._write_page, cluster)
        if len(self.reports) == options.runs or not report.was_used:
            self._conclude()
            if options.ui:
                say("The web page stays until Ctrl-C.")
                await trio.sleep_forever()

    def _write_page(self, cluster: AnyCluster) -> None:
        try:
            view = faults_of(cluster).clients_view()
            assert view is not None
            write_private(self._options.html, exported_clients(view).encode())
        except Exception as error:  # No error in the page may cost the verdict.
            self.has_no_page = True
            say(one_line(f"pykraft chaos: {self._options.html} was not written: {error!r}"))

    def _conclude(self) -> None:
        options, reports = self._options, self.reports
        self.is_concluded = True
        if options.junit:
            write_whole(options.junit, junit_xml(reports))
        if options.json:
            findings = [msgspec.to_builtins(each) | {"seed": run.seed} for run in reports for each in run.findings]
            print(msgspec.json.encode({"findings": findings, "runs": reports}).decode(), flush=True)
        elif len(reports) > 1:
            failed = ", ".join(dict.fromkeys(each.schedule for each in reports if each.findings))
            count = sum(bool(each.findings) for each in reports)
            print(f"\n{count} of {len(reports)} runs had findings{f': {failed}' if failed else ''}", flush=True)
            if void := [each.schedule for each in reports if each.no_verdict]:
                print(f"{len(void)} had no verdict: {', '.join(dict.fromkeys(void))}", flush=True)


def _fit_cluster(options: argparse.Namespace, schedule: Schedule | None) -> None:
    """Add to `options` the replication defaults of a chaos run, and the cluster options that the schedule needs."""
    named = options.shape.brokers if options.shape else options.broker_ids
    replicas = min(3, len(named) if named else 3 if options.brokers is None else options.brokers)
    defaults = {"default.replication.factor": str(max(1, replicas)), "min.insync.replicas": str(max(1, replicas - 1))}
    if options.from_log:  # Recorded topics without a setting of their own may have one replica.
        del defaults["min.insync.replicas"]
    options.override = [*defaults.items(), *options.override]
    if schedule is not None:
        if options.bootstrap_port is None and schedule.moves_ports:
            options.bootstrap_port = 0
        if options.log_dirs is None and any(isinstance(each, FailLogDir) for each in schedule.faults):
            options.log_dirs = 2


async def _run_application(
    run: ChaosDriver, application: Application, planned: list[Rule[Any]], spared: Callable[[], list[str]]
) -> ChaosReport:
    """Run the application until it exits or the chaos run is over, and return the run's report.

    `planned` has the rules of --faults, and `spared` returns the problems of Kafka's that pykraft has avoided.
    """
    crash = exited_s = None
    await trio.to_thread.run_sync(run.begin, lambda at_s, text: say(f"{at_s:6.1f} s  {one_line(text)}"))
    try:
        application.start()
        while not run.done.is_set() and application.exited is None:  # noqa: ASYNC110 - the run has threads
            await trio.sleep(CHECK_INTERVAL_S)
        if (instance := application.exited) is not None:
            exited_s = real_time.time()
            code = instance.exit_code or 0
            how = f"exited with code {code}" if code >= 0 else f"was ended by signal {-code}"
            crash = f"{instance.name} {how}" if code else None
            say(f"{instance.name.capitalize()} {how}.")
    finally:
        with trio.CancelScope(shield=True):
            report = await trio.to_thread.run_sync(partial(run.finish, crash, exited_s, Path(), planned, spared))
    return report
