"""Anonymising a metadata log preserves its authorization decisions and keeps its config values valid."""

import json
import re
from ipaddress import ip_address, ip_network
from itertools import product
from random import Random

import pytest

from pykraft import open_log
from pykraft.cli.main import main
from pykraft.core.controller.authorizer import AclOperation, AclResourceType, Authorizer
from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.core.controller.configs.release_definitions import TABLE
from pykraft.core.image.model import ResourceType
from pykraft.core.log.batch import encode_batch
from pykraft.protocol.record_frame import encode_record
from pykraft.protocol.records.access_control_entry_record import AccessControlEntryRecord
from pykraft.protocol.records.client_quota_record import ClientQuotaRecord, EntityData
from pykraft.protocol.records.config_record import ConfigRecord
from pykraft.protocol.records.delegation_token_record import DelegationTokenRecord
from pykraft.protocol.records.topic_record import TopicRecord
from pykraft.protocol.records.user_scram_credential_record import UserScramCredentialRecord
from pykraft.toolkit.log.editing.anonymise import Names
from pykraft.toolkit.migration.settings.setting_readers import AUTHORIZER, STANDARD_AUTHORIZER
from tests.support.profile import fixed_nightly_seeds, seeds

LITERAL, PREFIXED = 3, 4
OVERRIDES = "max.connections.per.ip.overrides"
NAMES = ["zzq", "zzq.", "zzq.zzq", "zzq.zzqq", "topic-1zzq", "prefix-1.zzq", "__zzq", "__tzzq", "__transaction_state"]
USERS = ["zzq", "zzq-1", "zzq-12", "ANzzq", "ANONYMOUS"]
PRINCIPALS = [*(f"User:{user}" for user in USERS), "Group:zzq"]
HOSTS = ["10.1.2.3", "10.1.9.9", "10.7.0.1", "192.168.0.1", "fe80:0:0:0:0:0:0:1"]
RANGES = ["10.0.0.0/8", "10.1.0.0/16", "10.1.2.3/32", "10.1.2.77/24", "0.0.0.0/0", "fe80::/10"]
PRIVATE = re.compile(rb"zzq|10\.\d\.\d|192\.168|fe80")
TYPES = [AclResourceType[name] for name in ("TOPIC", "GROUP", "TRANSACTIONAL_ID", "DELEGATION_TOKEN", "USER")]
ENFORCING = ControllerConfig.from_properties({AUTHORIZER: STANDARD_AUTHORIZER}, "4.4")


def acl(rng, resource_type, name, pattern=LITERAL, principal="User:*", host="*", operation=AclOperation.READ):
    permission = rng.choice([2, 3, 3, 3])
    return AccessControlEntryRecord(
        rng.randbytes(16), resource_type, name, pattern, principal, host, operation, permission
    )


def ip_quota(host):
    return ClientQuotaRecord([EntityData("ip", host)], "connection_creation_rate", 5.0)


def generated_records(rng):
    records = [UserScramCredentialRecord(name=user, mechanism=1) for user in USERS]
    records += [acl(rng, AclResourceType.CLUSTER, "kafka-cluster", host=host) for host in HOSTS]
    for name in NAMES:
        records += [
            TopicRecord(name, rng.randbytes(16)),
            ConfigRecord(ResourceType.GROUP, name, "consumer.session.timeout.ms", "50000"),
            DelegationTokenRecord(owner=rng.choice(PRINCIPALS), token_id=name),
            acl(rng, AclResourceType.TRANSACTIONAL_ID, name, operation=AclOperation.WRITE),
        ]
    for _ in range(40):
        resource_type, pattern = rng.choice(TYPES), rng.choice([LITERAL, PREFIXED, PREFIXED])
        name = rng.choice([*(PRINCIPALS if resource_type is AclResourceType.USER else NAMES), "*"])
        name = name[: rng.randint(1, len(name))] if pattern == PREFIXED else name
        principal = rng.choice(["User:*", rng.choice(PRINCIPALS)])
        records.append(acl(rng, resource_type, name, pattern, principal, rng.choice(["*", rng.choice(HOSTS + RANGES)])))
    records += map(ip_quota, rng.sample(HOSTS, 2))
    rng.shuffle(records)
    return records


def anonymised(directory, records, *options):
    original, copy = directory / f"{0:020}.log", directory / "copy.log"
    values = [encode_record(record, 0) for record in records]
    original.write_bytes(encode_batch(values, base_offset=0, leader_epoch=1, timestamp_ms=0))
    assert main(["log", "edit", str(original), str(copy), "--anonymise", *map(str, options)]) == 0
    return original, copy


def decisions(path):
    """Return whether READ is authorized for each combination of a log's users, hosts and resources, in log order."""
    users, hosts, resources = [], [], []
    for record in open_log(path):
        match record.message:
            case UserScramCredentialRecord(name=name):
                users.append(f"User:{name}")
            case AccessControlEntryRecord(resource_type=AclResourceType.CLUSTER, host=host):
                hosts.append(host)
            case AccessControlEntryRecord(operation=AclOperation.WRITE, resource_name=name):
                resources.append((AclResourceType.TRANSACTIONAL_ID, name))
            case TopicRecord(name=name):
                resources.append((AclResourceType.TOPIC, name))
            case ConfigRecord(resource_name=name):
                resources.append((AclResourceType.GROUP, name))
            case DelegationTokenRecord(owner=owner, token_id=token):
                resources += [(AclResourceType.USER, owner), (AclResourceType.DELEGATION_TOKEN, token)]
    authorizer = Authorizer(ENFORCING)
    authorizer.load(open_log(path).image())
    requests = product(users, hosts, resources)
    return [authorizer.authorize(user, host, AclOperation.READ, *resource) for user, host, resource in requests]


@pytest.mark.parametrize("seed", [*seeds(10, nightly=500), *fixed_nightly_seeds(range(10, 40))])
def test_anonymising_changes_no_authorization_decision(tmp_path, seed):
    original, copy = anonymised(tmp_path, generated_records(Random(seed)))
    expected = decisions(original)
    assert set(expected) == {True, False}
    assert decisions(copy) == expected
    assert not PRIVATE.search(copy.read_bytes())


def test_pseudonyms_share_a_prefix_only_where_a_prefixed_acl_matches_the_names(tmp_path):
    rng = Random(0)
    records = [TopicRecord(name, rng.randbytes(16)) for name in ("shop.", "shop.eu.a", "shop.eu.b", "shopping")]
    records += [acl(rng, AclResourceType.GROUP, "shop", PREFIXED), acl(rng, AclResourceType.TOPIC, "shop.", PREFIXED)]
    records += [acl(rng, AclResourceType.USER, "User:bob", principal="User:alice")]
    records += [ConfigRecord(ResourceType.BROKER, "1", "listener.name.a.ssl.key.password", "sesame")]
    table = tmp_path / "names.jsonl"
    anonymised(tmp_path, records, "--pseudonyms", table)
    assert {tuple(json.loads(line).values()) for line in table.read_text().splitlines()} == {
        ("topic", "prefix-1.topic-1", "shop."),
        ("topic", "prefix-1.topic-2", "shop.eu.a"),
        ("topic", "prefix-1.topic-3", "shop.eu.b"),
        ("topic", "topic-4", "shopping"),
        ("group prefix", "prefix-1.", "shop"),
        ("topic prefix", "prefix-1.", "shop."),
        ("user", "user-1", "alice"),
        ("user", "user-2", "bob"),
    }
    assert table.stat().st_mode & 0o777 == 0o600


@pytest.mark.parametrize("table", ["again", "again/names", "copy.log", "none/names"])
def test_log_edit_requires_the_pseudonyms_file_to_be_new_and_outside_the_output_directory(tmp_path, table):
    original, _ = anonymised(tmp_path, [TopicRecord("orders", b"t" * 16)])
    words = [original, tmp_path / "again", "--anonymise", "--pseudonyms", tmp_path / table]
    assert main(["log", "edit", *map(str, words)]) == 2
    assert not (tmp_path / "again").exists()


def test_addresses_in_quotas_and_connection_limits_stay_addresses_and_match_their_acls(tmp_path, capsys):
    hosts, rng = ["10.1.2.3", "192.168.0.1", "fe80::1", "zzq.example"], Random(0)
    records = [acl(rng, AclResourceType.TOPIC, "*", host=each) for each in ("10.0.0.0/8", *HOSTS[-2:])]
    records += [ConfigRecord(ResourceType.BROKER, "", OVERRIDES, ", ".join(f"{each}:7" for each in hosts))]
    _, copy = anonymised(tmp_path, [*records, *map(ip_quota, hosts)], "--pseudonyms", tmp_path / "names")
    wide, ipv4, ipv6, limits, *quotas = (each.message for each in open_log(copy))
    addresses = [each.entity[0].entity_name for each in quotas]
    assert all(ip_address(each) in ip_network("2001:db8::/32") for each in addresses)
    assert [ip_address(each) in ip_network(wide.host) for each in addresses] == [True, False, False, False]
    assert (addresses[1:3], len({*addresses})) == ([ipv4.host, ipv6.host], 4)
    assert limits.value == ",".join(f"{each}:7" for each in addresses)
    lines = map(json.loads, (tmp_path / "names").read_text().splitlines())
    assert {"kind": "host", "pseudonym": addresses[3], "name": hosts[3]} in lines
    assert not PRIVATE.search(copy.read_bytes())
    assert "warning" not in capsys.readouterr().err


@pytest.mark.parametrize(
    ("resource", "name", "value", "expected", "warns"),
    [
        ("CLIENT_METRICS", "match", r"client_id=zzq\p{L}, client_id = 7", "client_id=value-1,client_id=value-2", False),
        ("CLIENT_METRICS", "match", "client_id=a,zzq=b", "value-1", False),
        ("CLIENT_METRICS", "match", "client_id=(a,zzq)", "value-1", False),
        ("CLIENT_METRICS", "match", "", "", False),
        ("BROKER", OVERRIDES, "10.1.2.3:5,a:zzq", "value-1", True),
        ("BROKER", OVERRIDES, "fe80::1234", "value-1", True),
        ("BROKER", "metric.reporters", "com.zzq.Reporter", "value-1", True),
        ("BROKER", "listener.name.a.ssl.key.password", "zzq:5", "value-1", True),
        ("BROKER", "listener.name.a.ssl.keystore.location", "/zzq", "value-1", True),
        ("BROKER", "message.max.bytes", "5000", "5000", False),
    ],
)
def test_a_value_keeps_its_syntax_or_is_replaced_whole_with_a_warning_for_a_broker_config(
    tmp_path, capsys, resource, name, value, expected, warns
):
    _, copy = anonymised(tmp_path, [ConfigRecord(ResourceType[resource], "1", name, value)], "--json")
    assert [each.message.value for each in open_log(copy)] == [expected]
    warning = capsys.readouterr().err
    assert (name in warning, PRIVATE.search(warning.encode())) == (warns, None)


def test_enumerated_config_values_are_kept_and_free_text_is_anonymised():
    """The table of configs and their allowed values is generated from Kafka's jars."""
    for line in TABLE.read_text().splitlines():
        resource, name, kind, default, validator, *_ = line.split("\t")
        check, *allowed = validator.split() or [""]
        kept = [*(allowed if "Valid" in check else ()), *([default[1:]] if default and kind != "PASSWORD" else ())]
        for value in [*kept, "shop", "com.shop.Reporter", "3.0.2.3"]:
            assert (Names().config_value(ResourceType[resource.upper()], name, value) == value) is (value in kept), name


@pytest.mark.parametrize(
    ("resource", "name", "value"),
    [
        ("BROKER", "log.cleanup.policy", "compact, delete"),
        ("BROKER", "leader.replication.throttled.rate", "1000"),
        ("BROKER", "listener.name.internal.ssl.client.auth", "required"),
        ("BROKER", "listener.name.internal.ssl.keystore.type", "PKCS12"),
        ("BROKER", "sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-512"),
        ("TOPIC", "unclean.leader.election.enable", "TRUE"),
        ("TOPIC", "message.format.version", "0.10.2-IV0"),
        ("TOPIC", "follower.replication.throttled.replicas", "0:1,1:2"),
        ("GROUP", "share.auto.offset.reset", "by_duration:PT1H"),
    ],
)
def test_alternative_spellings_of_known_config_values_are_kept(resource, name, value):
    assert Names().config_value(ResourceType[resource], name, value) == value
