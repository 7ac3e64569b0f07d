"""Removes configs that the emulated release does not support from the image, such as message.format.version in 4.0.

Source: metadata/.../controller/ConfigurationControlManager.java, replay, and DefaultSupportedConfigChecker.java.
"""

import logging

from pykraft.core.controller.configs.client_metrics import CLIENT_METRICS_CONFIGS
from pykraft.core.controller.configs.group_definitions import group_config_definitions
from pykraft.core.controller.configs.topic_definitions import topic_configs
from pykraft.core.controller.releases import Release
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import ResourceType

log = logging.getLogger(__name__)


def drop_unsupported_configs(image: MetadataImage, release: Release) -> None:
    """Remove configs that the release does not know from a newly loaded image, and so from the next snapshot.

    Otherwise they would make every later config change of their resource fail validation. Broker configs are kept,
    because any name is valid there. A level of kraft.version that the release does not replay is removed too.
    """
    image.features = release.finalized_levels(image.features)
    if not release.drops_unsupported_configs or not image.configs:
        return
    # A new cluster starts without loading these tables.
    known = {
        ResourceType.TOPIC: topic_configs(release).keys(),
        ResourceType.CLIENT_METRICS: CLIENT_METRICS_CONFIGS.keys(),
        ResourceType.GROUP: {definition.name for definition in group_config_definitions(release)},
    }
    for resource, configs in list(image.configs.items()):
        if resource.type not in known:
            continue
        for name in configs.keys() - known[ResourceType(resource.type)]:
            log.info("Skipping unsupported config %s for resource %s during replay.", name, resource)
            del configs[name]
        if not configs:
            del image.configs[resource]
