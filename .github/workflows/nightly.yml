name: nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  nightly:
    name: ${{ matrix.tiers }}
    runs-on: ubuntu-latest
    timeout-minutes: 270
    strategy:
      fail-fast: false
      matrix:
        tiers: [kafka, fast integration oracle, dependencies conformance, suite]
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v5
        with:
          # The last one is the default. The newest dependencies are tested with 3.x, and old client releases with 3.11.
          python-version: |
            3.11
            3.x
            3.15
      - uses: actions/setup-java@v4
        with:
          # Kafka before 3.9.1 cannot log in with SASL on JDK 25.
          distribution: temurin
          java-version: "17"
      - uses: actions/setup-go@v5
        with:
          go-version-file: docs/examples/go/go.mod
          cache: false
      - uses: ./.github/actions/system-packages
      - uses: actions/cache@v4
        with:
          path: .jars
          key: jars-${{ matrix.tiers }}-${{ hashFiles('pykraft/lab/jars.py', 'tests/with_kafka/kafka/*.py') }}
          restore-keys: jars-
      - uses: actions/cache/restore@v4
        with:
          path: .nightly
          key: nightly-${{ matrix.tiers }}-${{ github.run_id }}-${{ github.run_attempt }}
          restore-keys: nightly-${{ matrix.tiers }}-
      - run: tools/test nightly --minutes 240 ${{ matrix.tiers }}
      - uses: actions/cache/save@v4
        if: always()
        with:
          path: .nightly
          key: nightly-${{ matrix.tiers }}-${{ github.run_id }}-${{ github.run_attempt }}

  # This test needs root, so the jobs above skip it.
  image:
    name: container image
    runs-on: ubuntu-latest
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v5
        with:
          python-version-file: .python-version
      - run: |
          sudo apt-get -q update
          sudo apt-get -qy --no-install-recommends install buildah debootstrap debian-archive-keyring iproute2
      - run: tools/setup fast
      - run: sudo PYKRAFT_PROFILE=nightly .venv/bin/python -m pytest -rs tests/tools/test_container_image.py
