"""The settings of Kafka's three config providers, and of one that pykraft does not have."""

PROVIDERS = {
    "config.providers": "file,dir,env,vault",
    "config.providers.file.class": "org.apache.kafka.common.config.provider.FileConfigProvider",
    "config.providers.dir.class": "org.apache.kafka.common.config.provider.DirectoryConfigProvider",
    "config.providers.env.class": "org.apache.kafka.common.config.provider.EnvVarConfigProvider",
    "config.providers.vault.class": "org.example.Vault",
}
