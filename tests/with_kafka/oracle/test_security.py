"""pykraft handles JAAS, regular expressions, key stores, tokens and SCRAM in the same way as Java and Kafka."""

import subprocess
from itertools import permutations, product
from pathlib import Path
from random import Random

import pytest
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, pkcs12

from pykraft.config.java_regex import JavaRegexError, compile_java, find_all
from pykraft.config.kafka_config import KafkaConfig
from pykraft.lab import jars
from pykraft.security import support
from pykraft.security.jaas import expand_properties, parse_jaas, parse_jaas_file
from pykraft.security.kerberos_rules import short_name
from pykraft.security.key_stores import own_keys, trusted_certificates
from pykraft.security.principals import principal_rules
from pykraft.security.scram import HASHES, scram_client
from pykraft.security.settings import SecurityError, SecuritySettings
from tests.security import bearer_cases, jaas_texts, scram_peers
from tests.security.certificates import KEY_PASSWORD, STORE_PASSWORD, STORES
from tests.support.jvm import quick_java
from tests.support.profile import seeds

SEEDS = seeds(1_500, nightly=10_000)
SECTIONS = ("KafkaServer", "c-1.KafkaServer", "Client")


@pytest.fixture(scope="module")
def java():
    """A function that runs a command of SecurityOracle.java, and returns its results; None if Java throws."""
    source = Path(__file__).parent / "SecurityOracle.java"
    command = [*quick_java(), "-Dlog4j.defaultInitOverride=true", "-cp", jars.ensure(), source]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:

        def call(*words):
            print(*(str(word).encode().hex() for word in words), file=process.stdin, flush=True)
            outcome, *results = process.stdout.readline().removesuffix("\n").split(" ")
            assert outcome in ("ok", "rejected")
            return [bytes.fromhex(each).decode() for each in results] if outcome == "ok" else None

        yield call


def flat(settings):
    return [word for pair in settings.items() for word in pair]


def unless_refused(function, *arguments):
    try:
        return function(*arguments)
    except SecurityError, JavaRegexError:
        return None


def described(name, options):
    return [name, *sorted(f"{key}={value}".encode().hex() for key, value in options.items())]


def test_the_support_table_lists_every_security_setting_of_kafka(java):
    assert {name for name in java("settings") if name.startswith(support.PREFIXES)} <= support.ALL


def test_jaas_lines_are_parsed_as_by_kafka(java):
    theirs = {text: java("line", text) for text in map(jaas_texts.line, SEEDS)}
    ours = {text: unless_refused(lambda line: described(*parse_jaas(line, "key")), text) for text in theirs}
    assert [(text, ours[text], theirs[text]) for text in theirs if ours[text] != theirs[text]] == []
    assert 0.3 < sum(each is None for each in theirs.values()) / len(theirs) < 0.7


def test_jaas_files_are_parsed_as_by_java(java, tmp_path):
    def no_property(_):
        raise SecurityError

    def read(text):
        sections, found = parse_jaas_file(text, "file"), []
        for section in SECTIONS:
            found.append(section)
            for name, options in sections.get(section, ()):
                found += described(name, {key: expand_properties(value, no_property) for key, value in options.items()})
        return found

    accepted, path = 0, tmp_path / "jaas.conf"
    for text in map(jaas_texts.file, SEEDS):
        path.write_bytes(text.encode())
        theirs = java("file", path, *SECTIONS)
        accepted += theirs is not None
        # pykraft expands properties only in the section that it uses.
        if theirs is not None or "${" not in text:
            assert unless_refused(read, text) == theirs, text
    assert accepted > len(SEEDS) / 5


ATOMS = (
    *"abA=,.. é-]}",
    r"\w",
    r"\W",
    r"\d",
    r"\s",
    r"\h",
    r"\V",
    r"\p{Alnum}",
    r"\P{Lower}",
    r"\p{Punct}",
    r"\p{L}",
    r"\pN",
    r"\z",
    r"\Z",
    r"\p{IsLu}",
    r"\x41",
    r"\u00e9",
    r"\0141",
    r"\x{62}",
    r"\Qa.\E",
    r"\.",
    r"\-",
    r"\n",
    r"\cJ",
    "^",
    "$",
    r"\A",
    r"\1",
    r"\k<n>",
    "(?i)",
    "(?s)",
    "(?-i)",
)
MEMBERS = (
    *"abA,=é^$.-&]",
    "a-c",
    "A-Z",
    r"\w",
    r"\D",
    r"\p{Upper}",
    r"\]",
    r"\\",
    "&&",
    "[a]",
    "[^b]",
    "&&[^a]",
    "[:a:]",
)
OPENINGS = ("(", "(", "(", "(?:", "(?<n>", "(?i:", "(?=", "(?!", "(?<=", "(?<!", "(?>")
COUNTS = ("", "", "", "", "", "", "*", "+", "?", "*?", "+?", "??", "*+", "?+", "{2}", "{1,}", "{0,2}?", "{1,2}+")
INPUTS = ("", "a", "ab", "aab", "Ab=a,b", "é", "É1 ", "a\n", "a\r\n", "b\x85", "a.-]}^&", "٣\xa0_:$")


def pattern_of(random, depth=0):
    parts = []
    for _ in range(random.randint(1, 3)):
        kind = random.random()
        if kind < 0.25 and depth < 2:
            atom = random.choice(OPENINGS) + pattern_of(random, depth + 1) + ")"
        elif kind < 0.5:
            atom = random.choice(("[", "[", "[^")) + "".join(random.choices(MEMBERS, k=random.randint(1, 3))) + "]"
        else:
            atom = random.choice(ATOMS if random.random() < 0.97 else "()[{*\\")
        parts.append(atom + random.choice(COUNTS) + "|" * (random.random() < 0.1))
    return "".join(parts)


def test_a_java_regex_translated_to_python_finds_the_same_matches_as_in_java(java):
    different, valid, translated = [], 0, 0
    for pattern in (pattern_of(Random(seed)) for seed in SEEDS):
        theirs, compiled = java("find", pattern, *INPUTS), unless_refused(compile_java, pattern)
        valid += theirs is not None
        if compiled is not None:
            translated += 1
            ours = []
            for text in INPUTS:
                ours.append(str(compiled.fullmatch(text) is not None).lower())
                ours += ["null" if g is None else g for m in find_all(compiled, text) for g in (m[0], *m.groups())]
            if ours != theirs:
                different.append(pattern)
    assert sorted(different, key=len) == []
    assert translated > 0.5 * valid


def test_replacements_in_principal_mapping_rules_work_as_in_kafka(java):
    pieces = ("$1", "$2", "$3", "$0", "$12", "$01", "${who}", "${no}", "\\$", "\\\\", "\\/", "$", "@", "1", ",")
    patterns = ("CN=(?<who>[^,]+),OU=(.*)", "(CN=)?.*", ".*?", "CN=(\\w+),.*|.*")
    for seed in SEEDS:
        random = Random(seed)
        replacement = "".join(random.choices(pieces, k=random.randrange(4)))
        rules = f"RULE:{random.choice(patterns)}/{replacement}/{random.choice(('', 'L', 'U', ' ', 'x'))}"
        name = random.choice(("CN=Ann,OU=ops", "CN=zoë,OU=Straße"))
        ours = unless_refused(lambda text, name: [principal_rules(text)[0](name)], rules, name)
        assert ours == java("map", rules, name), rules


def test_key_stores_are_read_or_refused_as_by_kafka(java, tmp_path):
    """Each file is read as a keystore and a truststore, under each type, with right, wrong and missing passwords."""

    def read(settings):
        view = SecuritySettings(KafkaConfig.of(settings))
        chains = [each.hex() for key in own_keys(view) for each in key.chain]
        return [*chains, "trusted", *sorted({each.hex() for each in trusted_certificates(view)})]

    def store(kind, path, type_, password):
        values = {"location": str(path), "type": type_, "password": password}
        return {f"ssl.{kind}.{key}": value for key, value in values.items() if value}

    key, certificate, others = pkcs12.load_key_and_certificates((STORES / "key.p12").read_bytes(), b"store-secret")
    exported = tmp_path / "openssl.p12"
    encryption = pkcs12.serialization.BestAvailableEncryption(STORE_PASSWORD.encode())
    exported.write_bytes(pkcs12.serialize_key_and_certificates(b"node", key, certificate, others, encryption))
    keys = store("keystore", STORES / "node.jks", "", STORE_PASSWORD) | {"ssl.key.password": KEY_PASSWORD}
    trust = store("truststore", STORES / "ca.pem", "PEM", "")
    cases = [keys | trust | {"ssl.truststore.password": "x"}]
    for path, type_ in product([STORES / name for name in ("node.jks", "node.p12", "key.p12")], ("", "pkcs12")):
        for password, key_password in product((STORE_PASSWORD, "wrong"), ("", KEY_PASSWORD, STORE_PASSWORD)):
            own = {"ssl.key.password": key_password} if key_password else {}
            cases.append(store("keystore", path, type_, password) | own | trust)
    for path, type_ in product([*STORES.glob("*.jks"), *STORES.glob("*.p12"), exported], ("jks", "PKCS12")):
        passwords = (STORE_PASSWORD, "wrong", "") if path.suffix == ".jks" else (STORE_PASSWORD,)
        cases += [keys | store("truststore", path, type_, password) for password in passwords]
    text = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode()
    chain = (STORES / "node.pem").read_text()
    for line_end, more in product(("\n", "\r\n", " "), ({}, {"ssl.key.password": "x"}, {"ssl.keystore.password": "x"})):
        inline = {"ssl.keystore.key": text, "ssl.keystore.certificate.chain": chain}
        inline = {name: value.replace("\n", line_end) for name, value in inline.items()}
        cases.append(inline | {"ssl.keystore.type": "PEM"} | trust | more)
    theirs = [java("stores", *flat(settings)) for settings in cases]
    assert [case for case, their in zip(cases, theirs, strict=True) if unless_refused(read, case) != their] == []
    assert sum(each is not None for each in theirs) > 25


def test_kafka_derives_the_expected_principal_for_each_oauth_test_case(java, tmp_path):
    """tests/security/test_oauth.py runs the same cases against pykraft."""
    different = []
    for name, settings, keys, message, principal in bearer_cases.cases():
        roles = {"process.roles": "controller", "node.id": "1"}
        assert java("bearer", *flat(roles | bearer_cases.listener_settings(tmp_path, settings, keys))) == [], name
        if java("principal", message) != (principal and [principal]):
            different.append(name)
    assert different == []


@pytest.mark.parametrize("mechanism", HASHES)
@pytest.mark.parametrize(("user", "password"), [("ann", "5µm-tulip"), ("a,b=c", "Ⅸ\u00ad\xa0😀\x07")])
def test_scram_interoperates_with_kafkas_client_and_server(java, mechanism, user, password):
    java("scram", mechanism, user, password, "8 bytes!")
    client = scram_client(mechanism, user, password)
    (challenge,) = java("server", next(client).decode())
    final, name = java("server", client.send(challenge.encode()).decode())
    assert name == user
    with pytest.raises(StopIteration):
        client.send(final.encode())

    server, response = scram_peers.server_of(mechanism, user, password, b"8 bytes!"), ""
    for _ in range(2):
        response = server.answer(java("client", response)[0].encode()).decode()
    assert java("client", response) == []
    assert server.identity.principal == f"User:{user}"


def test_kafka_accepts_and_rejects_the_scram_test_cases_as_expected(java):
    """tests/security/test_scram.py runs the same cases against pykraft."""

    def send(text):
        return (java("server", text) or ["r=rejected,s="])[0]

    for variation, is_accepted in scram_peers.VARIATIONS:
        java("scram", "SCRAM-SHA-256", "ann", "tulip", "salt")
        assert scram_peers.exchange(send, "SCRAM-SHA-256", "tulip", **variation) == is_accepted, variation


def test_kerberos_name_rules_give_the_same_short_names_as_in_kafka(java):
    rules = [
        "DEFAULT",
        "RULE:[2:$2]",
        "RULE:[2:$3]",
        "RULE:[2:$1@$0]",
        "RULE:[1:$1]/U",
        "RULE:[1:$1](app-.*)s/app-//",
        "RULE:[2:$1@$0](kafka@HOME)s/.*/broker/",
        "RULE:[2:$1@$0](.*@AWAY)s/.*/broker/g",
        r"RULE:[2:$1-$2](.*)s/(\w+)-(\w+).*/$2_$1//L",
    ]
    principals = ["kafka/C1.example@HOME", "kafka/c1@AWAY", "app-app-shop@HOME", "admin@AWAY"]
    for principal, chosen in product(principals, permutations(rules, 2)):
        [expected] = java("kerberos", principal, "HOME", *chosen) or [None]
        assert short_name(principal, chosen, "HOME") == expected, (principal, chosen)
