"""Generates random sasl.jaas.config values and JAAS files from a seed, both valid and malformed."""

from random import Random

GAPS = (" ", " ", " ", "\n", "\r\n", "\t", "  ", " /* a ; */ ", "/**/", " // a\n", " / a\n", "\x01")
WORDS = ("user_a", "user_b", "a.b-c", "$x", "zoë", "日本", "a1", "true", "x*y", "a\xa0b")
INSIDE = (
    *"ab 1;=/{}*$é😀",
    "\\\\",
    '\\"',
    "\\'",
    "\\n",
    "\\t",
    "\\a",
    "\\101",
    "\\7",
    "\\477",
    "\\8",
    "\\q",
    "\\\n",
    "//",
    "/*",
)
NOISE = (*"\"'\\/*;={}-.1 \n\r#@,\x7f\x85", "/*", "*/", "/\n", "1.2.3", "-5", "${{a}}", "${", "")


def _string(random):
    quote = random.choice('"""""""""""\'')
    return quote + "".join(random.choices(INSIDE, k=random.randrange(5))).replace("${", "$") + quote


def _module(random):
    tokens = [random.choice(("a.B", '"a.B"')), random.choice(("required", "REQUIRED", "Optional", '"sufficient"'))]
    for _ in range(random.randrange(4)):
        key = random.choice(WORDS) if random.random() < 0.8 else _string(random)
        tokens += key, "=", _string(random) if random.random() < 0.8 else random.choice(WORDS)
    return [*tokens, ";"]


def _text(random, tokens):
    text = "".join(token + random.choice(GAPS if random.random() < 0.9 else ("",)) for token in tokens)
    for _ in range(random.choice((0, 0, 1, 1, 2))):
        at = random.randrange(len(text) + 1)
        text = text[:at] + random.choice(NOISE) + text[at + random.randrange(2) :]
    return text


def line(seed):
    random = Random(seed)
    return _text(random, [token for _ in range(random.choice((1,) * 9 + (2,))) for token in _module(random)])


def file(seed):
    random, tokens = Random(seed), []
    for name in random.sample(("KafkaServer", '"KafkaServer"', "c-1.KafkaServer", "Client", "A", "B"), 2):
        tokens += name, "{", *(token for _ in range(random.randrange(3)) for token in _module(random)), "}", ";"
    return _text(random, tokens)
