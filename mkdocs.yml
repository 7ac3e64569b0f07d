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
  features: [navigation.tabs, navigation.sections, navigation.footer, content.code.copy, search.highlight]
  palette:
    - media: "(prefers-color-scheme: light)"
      scheme: default
      primary: white
    - media: "(prefers-color-scheme: dark)"
      scheme: slate
      primary: black
extra_css: [site.css]
hooks: [tools/manual/site_pages.py]
exclude_docs: |
  conformance/**/*.gz
plugins:
  - search
  - mkdocstrings:
      handlers:
        python:
          options:
            extensions: [tools/manual/site_docstrings.py]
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
          format: !!python/name:tools.manual.site_diagrams.fence
validation:
  anchors: warn
  links: {absolute_links: warn, unrecognized_links: warn}
nav:
  - Guide:
      - Overview: README.md
      - Install: install.md
      - Upgrades and stability: stability.md
      - Choose a tool: choosing.md
      - Test a migration from ZooKeeper:
          - Migration tests: migration-testing.md
          - Tutorial: tutorials/migration.md
      - Test protocol conformance:
          - Conformance suite: conformance.md
          - Tutorial: tutorials/conformance.md
      - Replay recorded logs:
          - Replay: replay.md
          - Tutorial: tutorials/incident.md
      - Test an application or a broker:
          - Tutorial: tutorials/application.md
          - A cluster without Java: cluster.md
          - asyncio and parallel tests: test-process.md
          - Chaos runs: chaos.md
          - Tests with a controller: testing.md
          - Fault injection: faults.md
          - Go, Java and other languages: other-languages.md
          - HTTP control interface: control-api.md
      - Read a metadata log:
          - Investigate an incident: incidents.md
          - Inspect and share a log: recorded-logs.md
          - Logs and protocol messages in Python: library.md
      - Run Apache Kafka in a lab:
          - Real Kafka clusters: lab.md
          - Kafka's own start script: launcher.md
      - Migrate or repair a real cluster:
          - From ZooKeeper to KRaft: migration.md
          - Migrate by hand: migration-manual.md
          - Recover a lost quorum: lost-quorum.md
      - Run a controller:
          - Command line: controller.md
          - Container: container.md
          - Configuration files: configuration.md
          - Quorum and failover: quorum.md
          - TLS and SASL: security.md
          - Handover to Kafka's controllers: handover.md
      - Debug:
          - Troubleshooting: troubleshooting.md
          - Request journal: journal.md
          - Web UI: ui.md
  - Reference:
      - Index: reference/README.md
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
      - Migration fixture: reference/migration-testing.md
      - Differences from Kafka's controller: reference/migration-differences.md
      - Migration plan: reference/migration-plan.md
      - Migration checks: reference/migration-checks.md
      - Conformance suite: reference/conformance.md
      - Replay: reference/replay.md
      - Metadata logs: reference/recorded-logs.md
      - Diagnoses and histories: reference/incidents.md
      - Recovery of a quorum: reference/lost-quorum.md
      - Fixtures: reference/testing.md
      - Cluster: reference/cluster.md
      - Faults: reference/faults.md
      - Chaos runs: reference/chaos.md
      - HTTP routes: reference/control-api.md
      - Quorums: reference/quorum.md
      - Security settings: reference/security.md
      - APIs and settings: reference/supported.md
      - Events: reference/events.md
      - Metrics: reference/metrics.md
      - Limits: reference/limits.md
      - Performance: reference/performance.md
      - Glossary: reference/glossary.md
  - Protocol rules:
      - Overview: conformance/rules/README.md
      - conformance/rules/controller-protocol.md
      - conformance/rules/controller-log.md
      - conformance/rules/controller-brokers.md
      - conformance/rules/controller-admin.md
      - conformance/rules/controller-partitions.md
      - conformance/rules/controller-quorum.md
      - conformance/rules/controller-histories.md
      - conformance/rules/controller-migration.md
      - conformance/rules/broker-startup.md
      - conformance/rules/broker-log.md
      - conformance/rules/broker-requests.md
      - conformance/rules/broker-failures.md
      - conformance/rules/broker-zookeeper.md
      - conformance/coverage.md
      - Conformance results: conformance/README.md
  - Changelog: CHANGELOG.md
  - Internals:
      - Contributing: CONTRIBUTING.md
      - Architecture: internals/architecture.md
      - Design decisions: internals/decisions.md
      - State machines: internals/states.md
      - Test suites and generators: internals/test-suites.md
      - Kafka's system tests: internals/system-tests.md
      - Simulation: internals/simulation.md
      - Codec: internals/codec.md
      - Internal limits: internals/limits.md
      - Add an API to the controller: internals/adding-an-api.md
      - Add a broker's API or a fault: internals/adding-a-broker-feature.md
      - Add a record: internals/adding-a-record.md
      - Add a conformance case: internals/adding-a-case.md
      - Add a Kafka release: internals/adding-a-release.md
