"""The assignors, the regular expressions and the records of consumer groups, against the classes of Kafka 4.4.0."""

import subprocess
from pathlib import Path
from random import Random

import pytest

from pykraft.broker.groups.consumer.assignors import ASSIGNORS, Subscriber
from pykraft.broker.groups.consumer.records import changes
from pykraft.broker.groups.consumer.state import ClassicProtocols, Matches, MemberState, Ownership, State, Subscription
from pykraft.broker.patterns.characters import scripts
from pykraft.broker.patterns.matching import matching
from pykraft.core.controller.errors import ApiError
from pykraft.core.image.model import TopicPartition
from pykraft.lab import jars
from tests.support.jvm import quick_java
from tests.support.profile import FIRST_SEED, MANY_EXAMPLES

SOURCE = Path(__file__).parent / "ConsumerGroupOracle.java"
UTF_8 = "-Dfile.encoding=UTF-8", "-Dstdout.encoding=UTF-8"
CASES = 20_000 if MANY_EXAMPLES else 2_000
NAMES = ["a", "ab", "aab", "A", "b.a", "a-1", "a_1", "12", "__a", "k", "aa", "abab", "aaa", "É", "λ", "{", "]"]
PIECES = (
    r"a a a b 1 _ - . . * * + ? | | ( ) ( ) ^ $ [ ] { } \ (?i) (?: (?i: (?s) (?U) (?m) (?P<n> (?<m> (?= (?-i) *? {2} "
    r"{1,} {0,2} {2,1} {,2} {1001} [a-c] [^a] [[:alpha:]] [[:^digit:]] [[:x:]] [b-a] [\w.] \d \w \W \s \b \B \A \z \Z "
    r"\. \- \_ \1 \141 \x61 \x{62} \pL \p{Lu} \PN \p{Latin} \p{Alpha} \Qb.\E \Q \C \h é"
    r" {* {{2} {{02} [{*] []{+] \{ \E [^ [: :] [a-] [\d-a] [^\W] \p{Greek} \P{^Ll} \p{Any} \p{Cn} \0 \x{110000}"
    r" (a|ab) (a*) (|b) (?:a|b|1)+ () (?) (?-) (?i-i) {0} {1,3} {2,} .* \x{212a} [[:^upper:]] [[:punct:]]"
)


def assignments(rng):
    """Yield (input line for Kafka's assignor, pykraft's assignment) for five rebalances of each random group."""
    while True:
        sizes = [rng.choice([1, 2, 3, 7, 12, 40]) for _ in range(rng.randint(1, 6))]
        topics, is_alike, members = [each.to_bytes(16) for each in range(len(sizes))], rng.random() < 0.4, []
        for _ in range(5):
            common = frozenset(rng.sample(topics, rng.randint(0, len(topics))))
            members = [each for each in members if rng.random() < 0.8]
            for number in (rng.randrange(10**9) for _ in range(rng.randint(not members, 4))):
                members.append(Subscriber(f"m{number}", rng.choice([None, f"i{number % 7}-{number}"]), common, []))
            for position, each in enumerate(members):
                own = frozenset(rng.sample(topics, rng.randint(0, len(topics))))
                members[position] = each._replace(topics=common if is_alike else rng.choice([each.topics, own]))
            sizes[rng.randrange(len(sizes))] += rng.choice([0, 0, 1, 5])
            name = rng.choice(["uniform", "uniform", "uniform", "range"])
            read = {key: size for key, size in zip(topics, sizes, strict=True) if any(key in m.topics for m in members)}
            shares = ASSIGNORS[name](members, read)
            described = [
                f"{each.member_id}/{each.instance_id or ''}/{','.join(str(topic[-1]) for topic in each.topics)}/"
                + ",".join(f"{topic[-1]}:{index}" for topic, index in each.share)
                for each in members
            ]
            found = sorted(f"{key}={topic[-1]}:{index}" for key, share in shares.items() for topic, index in share)
            yield "\t".join([name, ",".join(map(str, sizes)), *described]), ",".join(found)
            members = [each._replace(share=shares[each.member_id]) for each in members]


def match(pattern, names):
    try:
        found = ",".join(name for part in matching(pattern, names) for name in part)
    except ApiError:
        found = "(invalid)"
    return "\t".join(["match", pattern, *names]), found


def matches(rng):
    for script, bounds in scripts().items():
        near = (chr(ord(each) + step) for each in bounds if each > "0" for step in (-1, 0, 1))
        yield match(rf"\p{{{script}}}", ["a", *filter(str.isprintable, near)])
    while True:
        yield match("".join(rng.choices(PIECES.split(), k=rng.randint(1, 5))), NAMES)


def records():
    partition = TopicPartition((7).to_bytes(16), 2)
    subscription = Subscription(
        "i", "r", "c", "/h", frozenset("t"), "p", 9, "range", ClassicProtocols(8, (("n", b"\1"),))
    )
    state = State(
        5,
        -6,
        4,
        77,
        {"m": subscription},
        {"m": Ownership(3, 2, MemberState.UNREVOKED, {}, {partition: 1})},
        {"m": frozenset([partition])},
        {"p": Matches(frozenset("u"), 11, 12)},
    )
    topic = "topicId=AAAAAAAAAAAAAAAAAAAABw, partitions=[2]"
    expected = [
        ("Metadata", "", "epoch=5, metadataHash=-6"),
        ("RegularExpression", ", regularExpression='p'", "topics=[u], version=11, timestamp=12"),
        (
            "MemberMetadata",
            ", memberId='m'",
            (
                "instanceId='i', rackId='r', clientId='c', clientHost='/h', "
                "subscribedTopicNames=[t], subscribedTopicRegex='p', rebalanceTimeoutMs=9, serverAssignor='range', "
                "classicMemberMetadata=ClassicMemberMetadata(sessionTimeoutMs=8, "
                "supportedProtocols=[ClassicProtocol(name='n', metadata=[1])])"
            ),
        ),
        ("TargetAssignmentMetadata", "", "assignmentEpoch=4, assignmentTimestamp=77"),
        ("TargetAssignmentMember", ", memberId='m'", f"topicPartitions=[TopicPartition({topic})]"),
        (
            "CurrentMemberAssignment",
            ", memberId='m'",
            (
                "memberEpoch=3, previousMemberEpoch=2, state=1, "
                f"assignedPartitions=[], partitionsPendingRevocation=[TopicPartitions({topic}, assignmentEpochs=[1])]"
            ),
        ),
    ]
    for (key, value), (name, more, fields) in zip(changes("g", None, state), expected, strict=True):
        shown = f"ConsumerGroup{name}Key(groupId='g'{more}) ConsumerGroup{name}Value({fields})"
        yield f"record\t{key.hex()}\t{value.hex()}", shown
    [(key, value)] = changes("g", State(), State(subscriptions={"m": Subscription()}))
    fields = (
        "instanceId=null, rackId=null, clientId='', clientHost='', subscribedTopicNames=[], subscribedTopicRegex='', "
        "rebalanceTimeoutMs=-1, serverAssignor=null, classicMemberMetadata=null"
    )
    shown = f"ConsumerGroupMemberMetadataKey(groupId='g', memberId='m') ConsumerGroupMemberMetadataValue({fields})"
    yield f"record\t{key.hex()}\t{value.hex()}", shown


@pytest.fixture(scope="module")
def differences():
    """Run the generated cases in Kafka 4.4.0, and return those whose result differs from pykraft's.

    They are grouped by kind: `uniform` and `range` (assignors), `match` (regular expressions) and `record`.
    """
    generators = assignments(Random(FIRST_SEED + 848)), matches(Random(FIRST_SEED + 2))
    cases = [
        *(next(each) for each in generators for _ in range(CASES)),
        *records(),
    ]
    done = subprocess.run(
        [*quick_java(), *UTF_8, "-cp", jars.ensure("4.4.0"), str(SOURCE)],
        input="".join(f"{line}\n" for line, _ in cases),
        capture_output=True,
        encoding="utf-8",
        timeout=600,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    results = [line.removeprefix("result ") for line in done.stdout.split("\n") if line.startswith("result ")]
    found = {kind: [] for kind in ("uniform", "range", "match", "record")}
    for (line, own), kafkas in zip(cases, results, strict=True):
        if own != kafkas:
            found[line.partition("\t")[0]].append((line, kafkas, own))
    return found


@pytest.mark.parametrize("kind", ["uniform", "range", "match", "record"])
def test_assignors_regex_matching_and_records_agree_with_kafkas_classes(differences, kind):
    assert sorted(differences[kind], key=lambda each: len(each[0]))[:10] == []
