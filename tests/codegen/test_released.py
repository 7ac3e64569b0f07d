"""When a Kafka schema changes, message classes that pykraft has released remain and keep their field order."""

import json
import shutil
import sys
from pathlib import Path
from types import ModuleType

import pytest

from codegen import import_schemas
from codegen.__main__ import ROOT, generate
from codegen.released import LISTINGS
from codegen.releases import load_releases
from codegen.schema import SchemaError, load, parse
from pykraft.protocol.jsonconv import to_json
from tests.protocol.compiled import compiled

LISTING = "messages.thing.Thing\tfields first final parts\nmessages.thing.Part\tfields a b\n"


def field(name, kind="int32", **more):
    return {"name": name, "type": kind, "versions": "0+", **more}


def schema(*fields):
    return {"name": "Thing", "type": "data", "validVersions": "0", "flexibleVersions": "0+", "fields": list(fields)}


def checkout(root, thing, listing=LISTING):
    for name in (
        "messages/VoteRequest.json",
        "messages/VoteResponse.json",
        "records/TopicRecord.json",
        "releases.json",
    ):
        (root / "schemas" / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / "schemas" / name, root / "schemas" / name)
    (root / "schemas/messages/Thing.json").write_text(json.dumps(thing))
    (root / LISTINGS / "1.0").mkdir(parents=True)
    (root / LISTINGS / "1.0" / "messages.txt").write_text(listing)
    return root


def generated(root, monkeypatch):
    module = ModuleType("thing")
    monkeypatch.setitem(sys.modules, "thing", module)
    exec(generate(root)[Path("pykraft/protocol/messages/thing.py")], vars(module))
    return module


@pytest.mark.parametrize("runs", [False, True])
def test_a_new_field_is_last_in_the_constructor_but_keeps_its_schema_position_on_the_wire(tmp_path, monkeypatch, runs):
    part = [field("A", "int8"), field("Between", "int8"), field("B", "int8")]
    thing = schema(
        field("First", "int8"), field("New", "int8"), field("Final", "int8"), field("Parts", "[]Part", fields=part)
    )
    module = generated(checkout(tmp_path, thing), monkeypatch)

    message = module.Thing(1, 3, [module.Part(4, 6, 5)] * 40, 2)
    assert (message.first, message.new, message.final, message.parts[0].between) == (1, 2, 3, 5)
    wire = bytes([1, 2, 3, 41, *[4, 5, 6, 0] * 40, 0])
    with compiled(runs=runs):
        for _ in range(50):  # The codec compiles a run only for a shape that it has seen often.
            assert message.encode(0) == wire
            assert module.Thing.decode(wire, 0) == message
    assert list(to_json(message, 0)) == ["first", "new", "final", "parts"]


def test_a_fixed_width_message_with_an_inserted_field_is_decoded_in_schema_order(tmp_path, monkeypatch):
    thing = schema(field("First", "int8"), field("New", "int8"), field("Final", "int8"))
    module = generated(checkout(tmp_path, thing, "messages.thing.Thing\tfields first final\n"), monkeypatch)
    assert module.Thing.decode(bytes([1, 2, 3, 0]), 0) == module.Thing(first=1, new=2, final=3)


def test_a_schema_that_drops_a_previously_released_field_is_rejected(tmp_path):
    thing = schema(field("First"), field("Parts", "[]Part", fields=[field("A"), field("B")]))
    with pytest.raises(SchemaError, match="Thing: the schema lacks the released field final"):
        generate(checkout(tmp_path, thing))


def test_a_schema_that_drops_a_previously_released_struct_is_rejected(tmp_path):
    with pytest.raises(SchemaError, match=r"messages\.thing\.Part is released"):
        generate(checkout(tmp_path, schema(field("First"), field("Final"), field("Parts"))))


def test_importing_new_schemas_keeps_the_class_of_a_struct_that_kafka_has_dropped(tmp_path, monkeypatch):
    before = schema(field("First"), field("Final"), field("Parts", "[]Part", fields=[field("A"), field("B")]))
    root = checkout(tmp_path, before)
    messages = {path.stem: load(path) for path in (root / "schemas").glob("*/*.json")}
    messages["Thing"] = parse(schema(field("First"), field("Final"), field("Parts")), "Thing.json")
    monkeypatch.setattr(import_schemas, "ROOT", root)
    import_schemas.write(messages, load_releases(root / "schemas/releases.json"))
    assert generated(root, monkeypatch).Part(1, 2).b == 2
