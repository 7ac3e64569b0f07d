"""`python -m codegen.import_schemas`: extract the message schemas from Kafka's jars into `schemas/`.

Names, types and versions are kept, and the documentation is dropped. Missing jars are fetched through Maven
(`pykraft.lab.jars`). The layouts come from 3.9.1, plus the versions that later releases add. Earlier releases
contribute only their version ranges.
"""

import argparse
import json
import re
import sys
import zipfile
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, Final

from codegen.merge import differences, merge, renamed
from codegen.releases import LISTENERS, Api, Release, releases_text
from codegen.schema import Message, SchemaError, parse
from codegen.writer import schema_text
from pykraft.lab import jars

ROOT: Final = Path(__file__).resolve().parent.parent
EARLIER: Final = ("3.4.1", "3.5.2", "3.6.2", "3.7.2", "3.8.1")
BASE: Final = "3.9.1"
LATER: Final = ("4.0.2", "4.1.2", "4.2.2", "4.3.2", "4.4.0")
JARS: Final = ("kafka-clients", "kafka-metadata", "kafka-raft")
FOLDERS: Final = ("common/message/", "common/metadata/")
OFFSETS_TOPIC_RECORDS: Final = tuple(
    f"common/message/{name}.json"
    for name in ("GroupMetadataKey", "GroupMetadataValue", "OffsetCommitKey", "OffsetCommitValue")
)
"""The schema files of classic groups' records in __consumer_offsets, which are read from release BASE.

Later releases have different schemas for the same bytes.
"""
CONSUMER_GROUP_RECORDS: Final = tuple(
    f"common/message/ConsumerGroup{name}"
    for name in ("Metadata", "MemberMetadata", "TargetAssignment", "CurrentMemberAssignment", "RegularExpression")
)
"""The name prefixes of the schema files of KIP-848 records in __consumer_offsets, read from the newest release."""
TRANSACTION_LOG_RECORDS: Final = ("common/message/TransactionLogKey.json", "common/message/TransactionLogValue.json")
"""The schema files of the records in __transaction_state.

They are read from the newest release, which has all tagged fields. The releases differ in nothing else.
"""
# Schema keys that do not affect the wire layout: documentation, hints for Kafka's Java generator, and what
# goes into releases.json instead.
DROPPED: Final = frozenset(
    {
        "about",
        "deprecatedVersions",
        "mapKey",
        "entityType",
        "zeroCopy",
        "listeners",
        "latestVersionUnstable",
    }
)
# Names that later Kafka releases have changed: message -> their name -> the name in BASE, which we keep.
RENAMED: Final[Mapping[str, dict[str, str]]] = {
    "VoteRequest": {
        "ReplicaEpoch": "CandidateEpoch",
        "ReplicaId": "CandidateId",
        "ReplicaDirectoryId": "CandidateDirectoryId",
    },
    "TxnOffsetCommitRequest": {"GenerationIdOrMemberEpoch": "GenerationId"},
    "ListConfigResourcesRequest": {"ListConfigResourcesRequest": "ListClientMetricsResourcesRequest"},
    "ListConfigResourcesResponse": {
        "ListConfigResourcesResponse": "ListClientMetricsResourcesResponse",
        "ConfigResources": "ClientMetricsResources",
        "ConfigResource": "ClientMetricsResource",
        "ResourceName": "Name",
    },
}
_COMMENT: Final = re.compile(r'("(?:[^"\\]|\\.)*")|//[^\n]*')


def plain(raw: object) -> object:
    """Return a raw schema without the keys that do not affect the wire layout, and with its values normalized."""
    if isinstance(raw, list):
        return [plain(item) for item in raw]
    if not isinstance(raw, Mapping):
        return raw
    kept = {key: plain(value) for key, value in raw.items() if key not in DROPPED}
    if "tag" in kept:
        kept["tag"] = int(str(kept["tag"]))
    if "ignorable" in kept:
        kept["ignorable"] = str(kept["ignorable"]).lower() == "true"
    if kept.get("default", "") is None:  # Unlike the text "null", Kafka's generator takes this for no default.
        del kept["default"]
    if "default" in kept:
        kept["default"] = json.dumps(kept["default"]) if not isinstance(kept["default"], str) else kept["default"]
    if "taggedVersions" in kept:
        kept.setdefault("versions", kept["taggedVersions"])
    return kept


def raw_schemas(release: str) -> Iterator[dict[str, Any]]:
    """Yield the parsed JSON of each schema in a Kafka release's jars, except schemas without a valid version."""
    jars.ensure(release, lambda line: print(line, file=sys.stderr))
    wanted: dict[str, tuple[str, ...]] = dict.fromkeys(JARS, FOLDERS)
    if release == BASE:
        wanted["kafka-group-coordinator"] = OFFSETS_TOPIC_RECORDS
    if release == LATER[-1]:
        wanted["kafka-transaction-coordinator"] = TRANSACTION_LOG_RECORDS
        wanted["kafka-group-coordinator"] = CONSUMER_GROUP_RECORDS
    for jar, prefixes in wanted.items():
        with zipfile.ZipFile(jars.cache_folder() / release / "libs" / f"{jar}-{release}.jar") as archive:
            for entry in sorted(archive.namelist()):
                if entry.endswith(".json") and entry.startswith(prefixes):
                    text = _COMMENT.sub(lambda match: match[1] or "", archive.read(entry).decode("utf-8"))
                    raw = json.loads(text)
                    if raw["type"].startswith("coordinator-"):
                        raw = {key: value for key, value in raw.items() if key != "apiKey"} | {"type": "data"}
                    if raw["validVersions"] != "none":
                        yield raw


def read_release(release: str) -> tuple[dict[str, Message], Release]:
    """Return a Kafka release's schemas, renamed to the names that release BASE uses, and its version ranges."""
    messages = {}
    apis = {}
    for raw in raw_schemas(release):
        facts = plain(raw)
        if not isinstance(facts, dict):
            raise SchemaError(f"{release}/{raw['name']}: a schema is an object")
        message = parse(facts, f"{release}/{raw['name']}")
        message = renamed(message, RENAMED.get(message.name, {}))
        messages[message.name] = message
        if message.type == "request" and message.api_key is not None:
            listeners = tuple(sorted(raw["listeners"], key=LISTENERS.index))
            apis[message.api_key] = Api(message.versions, listeners, raw.get("latestVersionUnstable", False))
    records = {message.class_name: message.versions for message in messages.values() if message.is_record}
    return messages, Release(apis, records)


def unstable_versions(key: int | None, *releases: Release) -> frozenset[int]:
    """The versions of an API that one of the releases marks as unstable."""
    found = [release.apis[key] for release in releases if key is not None and key in release.apis]
    return frozenset(api.versions.highest for api in found if api.latest_version_unstable)


def main() -> None:
    argparse.ArgumentParser(prog="python -m codegen.import_schemas", description=__doc__).parse_args()
    releases = {release: read_release(release)[1] for release in EARLIER}
    merged, releases[BASE] = read_release(BASE)
    for release in LATER:
        messages, releases[release] = read_release(release)
        for name, message in messages.items():
            unstable = unstable_versions(message.api_key, *releases.values())
            # If an API's first version is unstable, take its schema from the newest release that has that version.
            first = merged[name].versions.lowest if name in merged else None
            if first is None or (first in unstable and first in message.versions):
                merged[name] = message
                continue
            for version in differences(merged[name], message, frozenset()):
                if version in unstable:
                    print(f"{name} {version} is unstable and not the same in {release}: the earlier one is kept")
            merged[name] = merge(merged[name], message, unstable)
    write(merged, releases)


def write(messages: Mapping[str, Message], releases: Mapping[str, Release]) -> None:
    """Write the schema files and releases.json, and delete stale schema files."""
    written = set()
    for message in messages.values():
        path = ROOT / "schemas" / ("records" if message.is_record else "messages") / f"{message.name}.json"
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(schema_text(message), "utf-8")
        written.add(path)
    for stale in {*(ROOT / "schemas").glob("*/*.json")} - written:
        stale.unlink()
    (ROOT / "schemas" / "releases.json").write_text(releases_text(releases), "utf-8")
    print(f"{len(written)} schemas, {len(releases)} releases")


if __name__ == "__main__":
    main()
