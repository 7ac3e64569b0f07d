name: tests

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  without-java:
    name: ${{ matrix.tier }}
    runs-on: ubuntu-latest
    timeout-minutes: 40
    strategy:
      fail-fast: false
      matrix:
        tier: [fast, integration]
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v5
        with:
          python-version-file: .python-version
          cache: pip
          cache-dependency-path: pyproject.toml
      - uses: ./.github/actions/system-packages
      - run: tools/test ${{ matrix.tier }}

  macos:
    name: without Java, macOS
    runs-on: macos-latest
    timeout-minutes: 40
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v5
        with:
          python-version-file: .python-version
      - run: tools/test fast
      - run: tools/test integration tests/client_libraries tests/testing

  image:
    name: container image
    runs-on: ubuntu-latest
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v4
      - run: docker build --file Containerfile .

  kafka:
    name: with real Kafka, JDK ${{ matrix.java }}
    runs-on: ubuntu-latest
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        java: ["17", "25"]
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v5
        with:
          python-version-file: .python-version
          cache: pip
          cache-dependency-path: pyproject.toml
      - uses: actions/setup-java@v4
        with:
          distribution: temurin
          java-version: ${{ matrix.java }}
      - uses: actions/setup-go@v5
        with:
          go-version-file: docs/examples/go/go.mod
          cache: false
      - uses: actions/cache@v4
        with:
          path: .jars
          key: jdk${{ matrix.java }}-jars-${{ hashFiles('pykraft/lab/jars.py', 'tests/with_kafka/kafka/*.py') }}
          restore-keys: jdk${{ matrix.java }}-jars-
      - uses: ./.github/actions/system-packages
      - run: tools/test suite
      - run: tools/test suite --cluster --jobs 1 --together 9
        if: ${{ !cancelled() }}
      - run: tools/test oracle
        if: ${{ !cancelled() }}
      - run: tools/test kafka
        if: ${{ !cancelled() }}
