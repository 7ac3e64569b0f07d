# The pages of docs/ as a site: `tools/docs` builds it, `tools/docs serve` shows it while you write.
site_name: pykraft
site_description: A KRaft controller that starts inside a test, for ZooKeeper migrations, conformance and log replay
docs_dir: docs
site_dir: .site
strict: true
use_directory_urls: false
theme:
  name: material
  font: false  # nothing is loaded from other sites
  features: [navigation.sections, navigation.footer, content.code.copy, search.highlight]
  palette:
    - media: "(prefers-color-scheme: light)"
      scheme: default
      primary: white
    - media: "(prefers-color-scheme: dark)"
      scheme: slate
      primary: black
extra_css: [site.css]
hooks: [tools/site_pages.py]
exclude_docs: |
  conformance/**/*.gz
plugins:
  - search
  - mkdocstrings:
      handlers:
        python:
          options:
            extensions: [tools/site_docstrings.py]
            docstring_options: {warnings: false}
            heading_level: 2
            inherited_members: true
            members_order: source
            separate_signature: true
            show_bases: false
            show_root_heading: true
            show_root_full_path: false
            show_signature_annotations: true
            show_source: false
            signature_crossrefs: true
markdown_extensions:
  - md_in_html
  - tables
  - toc: {permalink: true}
  - pymdownx.highlight
  - pymdownx.superfences:
      custom_fences:
        - name: mermaid
          class: diagram
          format: !!python/name:tools.site_diagrams.fence
validation:
  anchors: warn
  links: {absolute_links: warn, unrecognized_links: warn}
nav:
  - Overview: README.md
  - Install: install.md
  - Choose a tool: choosing.md
  - Tutorials:
      - Test a migration: tutorials/migration.md
      - Test for conformance: tutorials/conformance.md
      - Replay an incident: tutorials/incident.md
      - Test an application: tutorials/application.md
  - Test:
      - A cluster without Java: cluster.md
      - Chaos runs of an application: chaos.md
      - Test with a controller: testing.md
      - Sharing a process with your tests: test-process.md
      - Migration tests: migration-testing.md
      - Fault injection: faults.md
      - HTTP control interface: control-api.md
      - Go, Java and other languages: other-languages.md
      - Real Kafka clusters: lab.md
      - Kafka's own start script: launcher.md
      - Kafka's system tests: system-tests.md
      - Conformance suite: conformance.md
      - Conformance of an endpoint: conformance-endpoint.md
      - Conformance results: conformance/README.md
      - Protocol rules:
          - Overview: conformance/rules/README.md
          - conformance/rules/controller-protocol.md
          - conformance/rules/controller-log.md
          - conformance/rules/controller-brokers.md
          - conformance/rules/controller-admin.md
          - conformance/rules/controller-partitions.md
          - conformance/rules/controller-quorum.md
          - conformance/rules/controller-migration.md
          - conformance/rules/broker-startup.md
          - conformance/rules/broker-log.md
          - conformance/rules/broker-requests.md
          - conformance/rules/broker-failures.md
          - conformance/rules/broker-zookeeper.md
  - Run:
      - Run a controller: controller.md
      - In a container: container.md
      - Configuration files: configuration.md
      - Quorum and failover: quorum.md
      - TLS and SASL: security.md
      - Metrics: metrics.md
      - Handover to Kafka: handover.md
  - Migrate from ZooKeeper:
      - Guide: migration.md
      - The plan: migration-plan.md
      - Checks: migration-checks.md
      - Differences from Kafka's controller: migration-differences.md
      - By hand: migration-manual.md
  - Debug:
      - Troubleshooting: troubleshooting.md
      - Metadata logs: recorded-logs.md
      - Incidents: incidents.md
      - Replay: replay.md
      - Recover a lost quorum: lost-quorum.md
      - Request journal: journal.md
      - Web UI: ui.md
  - Library:
      - Logs and frames: library.md
      - Protocol messages: messages.md
  - Reference:
      - Commands: reference/commands.md
      - Python API:
          - Overview: reference/python.md
          - reference/python/fixtures.md
          - reference/python/handle.md
          - reference/python/controller.md
          - reference/python/quorum.md
          - reference/python/cluster.md
          - reference/python/replay.md
          - reference/python/migration.md
          - reference/python/broker.md
          - reference/python/zookeeper.md
          - reference/python/lab.md
          - reference/python/rules.md
          - reference/python/async.md
          - reference/python/errors.md
          - reference/python/library.md
          - reference/python/protocol.md
      - Fixtures: reference/testing.md
      - Cluster: reference/cluster.md
      - Migration fixture: reference/migration-testing.md
      - Security settings: reference/security.md
      - Chaos runs: reference/chaos.md
      - Recovery of a quorum: reference/lost-quorum.md
      - APIs and settings: supported.md
      - Events: events.md
      - Limits: limits.md
      - Performance: performance.md
      - Stability: stability.md
      - Changelog: CHANGELOG.md
  - Internals:
      - Contributing: CONTRIBUTING.md
      - Architecture: internals/architecture.md
      - Design decisions: internals/decisions.md
      - State machines: internals/states.md
      - Test suites and generators: internals/test-suites.md
      - Simulation: internals/simulation.md
      - Compatibility tests: internals/compatibility.md
      - Codec: internals/codec.md
      - Internal limits: internals/limits.md
      - KIP-866 fixes: internals/kip-866.md
      - Add an API to the controller: internals/adding-an-api.md
      - Add a broker's API or a fault: internals/adding-a-broker-feature.md
      - Add a record: internals/adding-a-record.md
      - Add a conformance case: internals/adding-a-case.md
      - Add a Kafka release: internals/adding-a-release.md
