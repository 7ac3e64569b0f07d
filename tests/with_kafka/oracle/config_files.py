"""Generates controller settings from a seed, in many spellings and with some mistakes."""

from pykraft.config.values import ConfigType
from pykraft.core.controller.configs.broker_definitions import BROKER_CONFIGS
from pykraft.core.controller.configs.controller_config import SETTINGS

PACKAGE = "org.apache.kafka.common.config.provider"
SCALARS = [
    key
    for key in (*SETTINGS, "min.insync.replicas", "log.retention.hours", "log.roll.ms", "log.preallocate")
    if key in BROKER_CONFIGS
    and BROKER_CONFIGS[key].type in (ConfigType.INT, ConfigType.LONG, ConfigType.BOOLEAN)
    and key not in ("node.id", "zookeeper.metadata.migration.enable")
]
OF_LISTENERS = ("ssl.keystore.location", "ssl.key.password", "sasl.enabled.mechanisms", "sasl.jaas.config")
SECRETS = ("tulip", "two words", "a=b:c#d", "back\\slash", "gr\xfcn", "\xa0x\xa0", "$x{y}", "${other:not:resolved}")
HOSTS = ("127.0.0.1", "localhost", "[::1]", "127.0.0.2")
"""The host names in generated settings. Kafka resolves the hosts of voters, so all are loopback addresses."""


class Generator:
    """Generates the random settings of one controller properties file.

    The values of config provider placeholders are stored in `folder` and `environment`.
    """

    def __init__(self, rng, folder, environment, *, has_zookeeper):
        self.rng, self.folder, self.environment, self.has_zookeeper = rng, folder, environment, has_zookeeper
        self.pick, self.settings = lambda *choices: rng.choice(choices), {}

    def generate(self):
        self.node()
        self.listeners()
        self.directories()
        self.others()
        if self.chance(0.3):
            self.mistake()
        padded = {key: self.padded(value) for key, value in self.settings.items()}
        return self.with_providers(padded) if self.chance(0.4) else padded

    def chance(self, probability):
        return self.rng.random() < probability

    def cased(self, text):
        return self.pick(text, text, text.lower(), text.upper(), text.title())

    def number(self, value):
        return self.pick(f"{value}", f"{value}", f"+{value}", f"00{value}")

    def joined(self, entries):
        return self.pick(",", ",", ", ", " , ", ",\t").join(entries)

    def padded(self, value):
        return self.pick("", "", "", " ", "\x01") + value + self.pick("", "", "", " ", " \t", "\n")

    def node(self):
        self.node_id = self.pick(0, 1, 7, 3000)
        self.settings["process.roles"] = "controller"
        for key in self.pick(["node.id"], ["node.id"], ["broker.id"], ["node.id", "broker.id"]):
            self.settings[key] = self.number(self.node_id)
        ids = [self.node_id, *self.pick([], [4001], [4001, 4002])]
        addresses = [f"{self.pick('', '', '', 'CONTROLLER://')}{self.pick(*HOSTS)}:{9093 + at}" for at in range(3)]
        keys = self.pick("voters", "voters", "servers", "voters and servers")
        if "voters" in keys:
            voters = [f"{self.number(each)}@{address}" for each, address in zip(ids, addresses, strict=False)]
            self.settings["controller.quorum.voters"] = self.joined(voters)
        if "servers" in keys:
            self.settings["controller.quorum.bootstrap.servers"] = self.joined(addresses[: len(ids)])

    def listeners(self):
        self.names = self.pick(["CONTROLLER"], ["CONTROLLER"], ["CONTROLPLANE-9090"], ["CTL_A", "CTL_B"])
        self.settings["controller.listener.names"] = ",".join(self.names)
        self.settings["listeners"] = self.joined(
            f"{self.cased(name)}://{self.pick('', '[::]', *HOSTS)}:{9093 + at}" for at, name in enumerate(self.names)
        )
        if self.chance(0.4):
            host = self.pick("kafka-0.example", "my_host", "[fe80::1%eth0]")
            self.settings["advertised.listeners"] = f"{self.cased(self.names[0])}://{host}:19093"
        if self.chance(0.7):
            protocols = {name: self.pick("PLAINTEXT", "SSL", "SASL_SSL", "SASL_PLAINTEXT") for name in self.names}
            protocols["INTERNAL"] = self.pick("PLAINTEXT", "SSL")
            self.settings["listener.security.protocol.map"] = self.joined(
                self.cased(name) + self.pick(":", ":", " : ") + self.cased(each) for name, each in protocols.items()
            ) + self.pick("", "", ",")
            if self.chance(0.5):
                self.settings["inter.broker.listener.name"] = self.cased("INTERNAL")
        elif self.chance(0.3):
            self.settings["security.inter.broker.protocol"] = self.pick("SSL", "PLAINTEXT")
        own = f"listener.name.{self.names[0].lower()}."
        for key in OF_LISTENERS:
            prefixes = ["", own, f"listener.name.{self.names[0]}.", "listener.name.other.", f"{own}plain."]
            for prefix in self.rng.sample(prefixes, self.rng.randrange(4)):
                mechanisms = self.joined(self.rng.sample(["PLAIN", "SCRAM-SHA-256", "OAUTHBEARER"], 2))
                self.settings[prefix + key] = mechanisms if key.endswith("mechanisms") else self.pick(*SECRETS)

    def directories(self):
        paths = ["data", "/var/lib/kafka", "with blank", "d\xe4ten", "C:\\kafka", "a=b"]
        for key in self.rng.sample(["metadata.log.dir", "log.dirs", "log.dir"], self.rng.randint(1, 3)):
            self.settings[key] = self.joined(self.rng.sample(paths, 1 if "metadata" in key else self.pick(1, 1, 2)))

    def others(self):
        for key in self.rng.sample(self.scalars(), self.rng.randrange(8)):
            definition = BROKER_CONFIGS[key]
            if definition.type is ConfigType.BOOLEAN:
                self.settings[key] = self.cased(self.pick("true", "false"))
            else:
                self.settings[key] = self.number(max(1, int(definition.default or 1) - self.rng.randrange(3)))
        optional = {
            "authorizer.class.name": self.pick("", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
            "delegation.token.master.key": self.pick(*SECRETS),
            "delegation.token.secret.key": self.pick(*SECRETS),
            "max.connections.per.ip.overrides": self.joined(["127.0.0.1:+5", "::1 : 6", "a.example:0"]),
            "unknown.to.kafka": "anything",
        }
        if self.has_zookeeper:
            optional["password.encoder.secret"] = self.pick(*SECRETS)
            optional["inter.broker.protocol.version"] = self.pick("3.9", "3.9-IV0", "3.9.1")
            if self.chance(0.3):
                self.settings["zookeeper.connect"] = "zk-1:2181,zk-2:2181/kafka"
                self.settings["zookeeper.metadata.migration.enable"] = self.cased(self.pick("true", "false"))
        self.settings |= {key: value for key, value in optional.items() if self.chance(0.25)}

    def scalars(self):
        return [key for key in SCALARS if self.has_zookeeper or not key.startswith("zookeeper.")]

    def mistake(self):
        """Add one random misconfiguration to the settings. Kafka rejects some of these and tolerates others."""
        first, listeners = self.names[0], self.settings["listeners"]
        odd = ("", "0", "-1", "1_000", "1.0", "1e3", "0x10", "10s", "1 0", "yes", "1", "5\xa0", "5 # five", str(2**63))
        protocols = f"{','.join(f'{name}:PLAINTEXT' for name in self.names)}"
        changes = [
            {"broker.id": str(self.node_id + 1), "node.id": str(self.node_id)},
            {self.pick("node.id", "broker.id"): self.pick("", "-1", "one", str(2**31))},
            {self.pick("num.partitions", "request.timeout.ms", "metadata.max.retention.ms"): str(2**31)},
            {"process.roles": self.pick("Controller", "controller,", "controler", "controller\xa0")},
            {"controller.quorum.voters": self.pick("9@localhost:9093", "localhost:9093", f"{self.node_id}@localhost")},
            {"controller.quorum.voters": f"{self.node_id}" + self.pick("@localhost:1,", " @localhost:1", "@a b:1")},
            {"controller.quorum.voters": f"{self.node_id}@localhost:65536"},
            {"controller.quorum.bootstrap.servers": self.pick("localhost", "1@localhost:1", "localhost:1,", "a:b")},
            {"listeners": self.pick(f"{first}:9093", f"{first}://localhost", f"{first}://a/b:1", "OTHER://:1")},
            {"listeners": listeners + self.pick(",", ",PLAINTEXT://:9092", f",{first}://:1", ",SSL://:1")},
            {"advertised.listeners": self.pick(f"{first}://0.0.0.0:1", "OTHER://a:1", "a:1", "PLAINTEXT://a:1")},
            {"controller.listener.names": self.pick("", first.lower(), ", ".join(self.names), f"{first},MORE")},
            {"controller.listener.names": ",".join(self.names) + ","},
            {"listener.security.protocol.map": self.pick("OTHER:SSL", first, f"{first}:TLS", f"{first}=SSL", "")},
            {"inter.broker.listener.name": self.pick("MISSING", first)},
            {"inter.broker.listener.name": "PLAINTEXT", "security.inter.broker.protocol": "PLAINTEXT"},
            {"security.inter.broker.protocol": self.pick("TLS", "SASL_SSL", "ssl")},
            {"listener.security.protocol.map": f"{protocols},B:SASL_SSL", "inter.broker.listener.name": "B"},
            {self.pick("log.dirs", "log.dir"): self.pick("a,", "a,,b", ",a", "")},
            {"max.connections.per.ip.overrides": self.pick("a", "a:b", "a b:1", "a:1,", "a:1_0", "a:1,a:2")},
            {"metadata.log.segment.bytes": self.pick("11", "12", "1048576", "8388608")},
            {"connections.max.idle.ms": self.pick("100", "101")},
            {"control.plane.listener.name": first},
        ]
        if self.has_zookeeper:
            changes += [{"zookeeper.metadata.migration.enable": "true"}, {"inter.broker.protocol.version": "newest"}]
        scalar = {self.pick(*self.scalars()): self.pick(*odd, "0", "0", "0", "-1", "-1", "-1")}
        self.settings |= self.pick(self.pick(*changes), scalar)

    def with_providers(self, settings):
        """Replace some values, or parts of them, with config provider placeholders."""
        self.folder.mkdir()
        file, directory, env = self.pick(("file", "dir", "env"), ("strimzifile", "d", "my.env"))
        lines = []
        for number, key in enumerate(self.rng.sample(sorted(settings.keys() - {"process.roles"}), 4)):
            value = settings[key]
            if "$" in value:
                continue
            start, end = self.pick(
                (0, len(value)), (0, len(value)), sorted(self.rng.choices(range(len(value) + 1), k=2))
            )
            part, name = value[start:end], f"V_{self.folder.name}_{number}"
            match self.pick("file", "directory", "environment" if part.isascii() else "file"):
                case "file":
                    lines.append(name + "=" + "".join(each if each > "~" else f"\\u{ord(each):04x}" for each in part))
                    placeholder = f"${{{file}:{self.folder}/secrets:{name}}}"
                case "directory":
                    (self.folder / name).write_bytes(part.encode())
                    placeholder = f"${{{directory}:{self.folder}:{name}}}"
                case _:
                    self.environment[name] = part
                    placeholder = f"${{{env}:{name}}}"
            settings[key] = value[:start] + placeholder + value[end:]
        (self.folder / "secrets").write_bytes("\n".join([*lines, "number=3"]).encode())
        (self.folder / "number").write_text("3\n")
        self.environment["NUMBER"] = "3"
        settings |= {
            "config.providers": f"{file},{directory},{env}",
            f"config.providers.{file}.class": f"{PACKAGE}.FileConfigProvider",
            f"config.providers.{directory}.class": f"{PACKAGE}.DirectoryConfigProvider",
            f"config.providers.{env}.class": f"{PACKAGE}.EnvVarConfigProvider",
        }
        if self.chance(0.5):
            settings[f"config.providers.{self.pick(file, directory)}.param.allowed.paths"] = f"/dev,{self.folder}"
            settings[f"config.providers.{env}.param.allowlist.pattern"] = self.pick(r"V_\w+", r"\QV_\E.*|\p{Upper}+")
        if self.chance(0.3):
            # A provider that finds nothing leaves the placeholder, which is no number.
            outside = self.folder.parent / "outside"
            outside.write_text("number=4")
            settings["num.partitions"] = self.pick(
                f"${{{env}:NUMBER}}",
                f"${{{env}:UNSET}}",
                f"${{{env}:path:NUMBER}}",
                f"${{{file}:number}}",
                f"${{{file}:{self.folder}/secrets:absent}}",
                f"${{{file}:{self.folder}/absent:number}}",
                f"${{{file}:{self.folder}/../outside:number}}",
                f"${{{directory}:{self.folder}:number}}",
                f"${{{directory}:{self.folder}:./number}}",
                f"${{{directory}:{self.folder}/absent:number}}",
                "${other:NUMBER}",
                f"${{{env}:NUMBER",
                f"${{{env}:NUMBER}}${{{env}:NUMBER}}",
            )
        return settings
