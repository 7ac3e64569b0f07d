"""Benchmark the web UI of `pykraft log view` and `pykraft controller --ui` in headless Chromium.

The time to first paint is measured on a log of 200 000 records, right after the log is opened and again once it has
been read. A "step" is the time from moving the timeline slider to the first frame with the update, on a log of 2 000
000 records.

Memory is measured in the page's renderer process at 100 000 partitions, after several slider moves. It is the
proportional set size, so the code that the browser's processes share counts only in part.

Finally, a broker sends heartbeats continuously, and their latency is compared between a controller without the UI and
one with an open page. The page's HTTP requests are sent without a browser, which would need a core of its own.
"""

import json
import random
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Final
from urllib.request import ProxyHandler, build_opener

from playwright.sync_api import Browser, Page, ViewportSize, sync_playwright

from pykraft import open_log
from pykraft.core.log.batch import encode_batch
from pykraft.lab.cluster import Lab, new_cluster_id
from pykraft.lab.ports import HOST, free_port
from pykraft.protocol.record_frame import encode_record
from pykraft.protocol.records.partition_change_record import PartitionChangeRecord
from tools.benchmarks.compare import Figure, parser, progress, report, work_folder
from tools.benchmarks.hostile import Probe, percentile
from tools.benchmarks.log_sample import EPOCH, TIMESTAMP_MS, Cluster, write_log
from tools.manual.screenshots import launched, serving

PAINT_MS_MAX: Final = 300.0
STEP_MS_MAX: Final = 200.0
MEMORY_MB_MAX: Final = 200.0
OPEN_RATIO_MAX: Final = 1.25
"""The factor by which an open UI page may raise the p99 heartbeat latency. It is about the noise between runs."""
SIZES: Final = (100_000, 200_000, 2_000_000)
"""The smaller sample log's partition count and record count, followed by the larger log's record count."""
STEPS: Final = 50
HEARTBEATS_S: Final = 10.0
READ_TIMEOUT_MS: Final = 300_000
RECORDS_IN_BATCH: Final = (1, 1, 1, 4, 20)
VIEW: Final[ViewportSize] = {"width": 1440, "height": 900}

_STEP: Final = """(place) => new Promise((done) => {
  const slider = document.querySelector("input[type=range]"), shown = document.querySelector("header p");
  const begun = performance.now();
  new MutationObserver((_, observer) => {
    observer.disconnect();
    requestAnimationFrame(() => done(performance.now() - begun));
  }).observe(shown, { characterData: true, subtree: true });
  slider.value = Math.floor(place * slider.max);
  slider.dispatchEvent(new Event("input", { bubbles: true }));
})"""


def write_history(folder: Path, partitions: int, records: int) -> Path:
    """Write a log with `partitions` partitions, followed by ISR changes until it has `records` records."""
    segment = write_log(folder, Cluster(partitions, 50), new_cluster_id())
    rng = random.Random(1)
    image = open_log(folder).image()
    topics = list(image.topics_by_id.values())
    offset, time_ms = image.offset + 1, TIMESTAMP_MS
    with segment.open("ab") as file:
        while offset < records:
            time_ms += rng.randrange(2_000)
            values = []
            for _ in range(rng.choice(RECORDS_IN_BATCH)):
                topic = rng.choice(topics)
                number, state = rng.choice([*topic.partitions.items()])
                isr = list(state.replicas[: rng.choice((2, 3, 3, 3))])
                values.append(encode_record(PartitionChangeRecord(number, topic.id, isr), 0))
            file.write(encode_batch(values, base_offset=offset, leader_epoch=EPOCH, timestamp_ms=time_ms))
            offset += len(values)
    return folder


def first_paint_ms(page: Page, link: str) -> float:
    """Return the time from navigating to a URL in an open tab until the first paint."""
    page.goto(link)
    paint: float = page.evaluate(
        "new Promise((done) => new PerformanceObserver((list) => done(list.getEntries()[0].startTime))"
        ".observe({ type: 'paint', buffered: true }))"
    )
    page.goto("about:blank")
    return paint


def opened(browser: Browser, link: str) -> Page:
    """Open a URL in a new tab, and wait until the UI has read the whole log."""
    page = browser.new_page(viewport=VIEW)
    page.goto(link)
    page.get_by_text("reading").wait_for(state="hidden", timeout=READ_TIMEOUT_MS)
    return page


def page_mb(browser: Browser) -> float:
    """Return the memory (proportional set size) of the browser's largest renderer process."""
    found = browser.new_browser_cdp_session().send("SystemInfo.getProcessInfo")
    return max(_share_mb(each["id"]) for each in found["processInfo"] if each["type"] == "renderer")


def _share_mb(pid: int) -> float:
    [line] = [line for line in Path(f"/proc/{pid}/smaps_rollup").read_text().splitlines() if line.startswith("Pss:")]
    return int(line.split()[1]) / 1024


def steps_ms(page: Page, count: int) -> list[float]:
    """Move the timeline slider to random positions, and return the time that each update takes."""
    rng = random.Random(1)
    return [page.evaluate(_STEP, rng.random()) for _ in range(count)]


def heartbeats_ms(folder: Path, *, has_page: bool) -> float:
    """Return the 99th percentile of a broker's heartbeat latency, with or without an open UI page."""
    address, cluster_id = f"{HOST}:{free_port()}", new_cluster_id()
    with Lab(folder) as lab, ExitStack() as stack:
        probe = Probe(lab.pykraft(cluster_id=cluster_id, arguments=("--ui", address) if has_page else ()), cluster_id)
        stack.callback(probe.close)
        if has_page:
            stack.enter_context(_followed(f"http://{address}"))
        probe.delays_ms()
        time.sleep(HEARTBEATS_S)
        return percentile(probe.delays_ms(), 0.99)


@contextmanager
def _followed(link: str) -> Iterator[None]:
    """Poll the requests page during the block, as an open browser tab would."""
    is_open, browser = True, build_opener(ProxyHandler({}))

    def follow() -> None:
        version = None
        while is_open:
            with browser.open(f"{link}/more?version={version}") as response:
                version = json.load(response)["version"]
            with browser.open(f"{link}/view?page=requests") as response:
                assert json.load(response)["nodes"]

    with ThreadPoolExecutor(1) as thread:
        following = thread.submit(follow)
        try:
            yield
        finally:
            is_open = False
            following.result()


def _number(size: int) -> str:
    return f"{size:,}".replace(",", " ")


def main() -> int:
    """Benchmark the web UI, print the results, and return 0 if the goals are met."""
    options = parser(__doc__ or "")
    options.add_argument("--quick", action="store_true", help="a twentieth of the sizes: a rough measurement")
    args = options.parse_args()
    partitions, records, most_records = (size // (20 if args.quick else 1) for size in SIZES)
    paint = Figure(f"first paint, {_number(records)} records", "ms", value_max=PAINT_MS_MAX)
    whole = Figure("the same once it is read", "ms", value_max=PAINT_MS_MAX)
    step = Figure(f"step, {_number(most_records)} records", "ms", value_max=STEP_MS_MAX)
    memory = Figure(f"page at {_number(partitions)} partitions", "MB", value_max=MEMORY_MB_MAX)
    alone, watched = (Figure(f"heartbeat, 99 %, {state}", "ms") for state in ("no page", "page open"))
    with work_folder() as directory, sync_playwright() as playwright:
        browser = launched(playwright)
        progress("writing the logs")
        large = write_history(directory / "large", partitions, records)
        long = write_history(directory / "long", partitions // 20, most_records)
        tab = browser.new_page(viewport=VIEW)
        for _ in range(args.runs):
            with serving("log", "view", large) as link:
                paint.values["pykraft"].append(first_paint_ms(tab, link))
        with serving("log", "view", large) as link:
            page = opened(browser, link)
            steps_ms(page, STEPS)
            memory.values["pykraft"].append(page_mb(browser))
            page.close()
            whole.values["pykraft"] += [first_paint_ms(tab, link) for _ in range(args.runs)]
        progress(f"reading {_number(most_records)} records")
        with serving("log", "view", long) as link:
            page = opened(browser, link)
            step.values["pykraft"] += steps_ms(page, STEPS)
            page.close()
        browser.close()
        progress("sending heartbeats")
        for run in range(args.runs):
            for figure in (alone, watched):
                delay_ms = heartbeats_ms(directory / f"{figure.name} {run}", has_page=figure is watched)
                figure.values["pykraft"].append(delay_ms)
        watched.value_max = OPEN_RATIO_MAX * alone.median("pykraft")
    slowest = {"slowest step": f"{max(step.values['pykraft']):.0f} ms"}
    return report("ui", [paint, whole, step, memory, alone, watched], as_json=args.json, notes=slowest)


if __name__ == "__main__":
    sys.exit(main())
