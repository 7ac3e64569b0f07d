"""Generates random properties files from a seed, independently of pykraft.config."""

from random import Random

PIECES = (
    "a", "b", "key", "=", ":", " ", "\t", "\f", "\n", "\n", "\r", "\r\n", "\\", "\\\n", "\\\r\n", "\\\\", "#", "!",
    "\\t", "\\u0041", "\\ud83d\\ude00", "\\ ", "\\=", "\xe9", "\x85", "\xa0", "\x0b", "\x1c",
)  # fmt: skip
VALUES = ("", "x", " x ", "=x", ":", "a\\b", "two\nlines\r", "#", "é", "日本", "😀", "end\\", "\t")


def noise(rng):
    """Return random text made of the characters that are special in properties files."""
    return "".join(rng.choices((*PIECES, "\\u1") if rng.random() < 0.05 else PIECES, k=rng.randrange(30)))


def edit(rng, properties):
    """Change, add and delete some settings. Return what the file should then hold."""
    expected = dict(properties)
    for _ in range(rng.randint(1, 3)):
        key = rng.choice([*expected, "new", "a key", "#k=:"])
        if key in expected and rng.random() < 0.3:
            del properties[key], expected[key]
        else:
            properties[key] = expected[key] = rng.choice(VALUES)
    return expected


def spell(rng: Random, settings):
    """Return one of the many texts that Java parses as `settings`."""
    end = rng.choice(["\n", "\n", "\r\n", "\r"])
    lines = []
    for key, value in rng.sample(list(settings.items()), len(settings)):
        if rng.random() < 0.2:
            lines.append(rng.choice(["", "  ", f"#{key}=off", f" ! {key}=off \\", "# f\xfcr"]))
        if rng.random() < 0.05:
            lines.append(f"{key}=overridden")
        separator = rng.choice(["=", "=", "=", " = ", ":", " : ", " ", "\t=\t"])
        lines.append(rng.choice(["", "", "", "  ", "\t"]) + key + separator + _value(rng, value, end))
    return end.join(lines) + rng.choice([end, ""])


def _value(rng, value, end):
    parts = []
    for at, character in enumerate(value):
        continued = at > 0 and rng.random() < 0.02
        if continued:
            parts.append(f"\\{end}    ")
        if not " " <= character <= "\xff" or rng.random() < 0.02:
            parts.append(f"\\u{ord(character):04X}")
        elif character == "\\" or (character in " =:" and (at == 0 or continued or rng.random() < 0.2)):
            parts.append(f"\\{character}")
        else:
            parts.append(character)
    return "".join(parts)
