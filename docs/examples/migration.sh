#!/bin/sh
# Takes kcat through a migration. On simulated brokers: sh migration.sh cluster --port 0
# On real ones: sh migration.sh lab up
set -eu
events=$(mktemp)
pykraft "$@" --mode zookeeper --control 127.0.0.1:0 --json --brokers 2 --controllers 3 --topic orders:3:2 >"$events" &
cluster=$!
trap 'kill $cluster && wait $cluster; rm "$events"' EXIT

# The first line is the event `ready`.
until read -r ready <"$events"; do kill -0 $cluster; sleep 0.1; done
brokers=$(echo "$ready" | jq -r .bootstrap_servers)
control=$(echo "$ready" | jq -r .control)

faults() { pykraft faults "$@" --control "$control"; }

# Writes a record and reads it back. Put the check of your own tool here.
order() {
    echo "$1" | kcat -b "$brokers" -t orders -P
    timeout 60 kcat -b "$brokers" -t orders -C -e -q | grep -x "$1"
}

order "in ZooKeeper mode"
faults advance dual-write
order "in dual write"

old=$(faults kill-leader --json | jq .node_id)
faults leader wait_s=60
faults controller start "$old"
order "after a failover"
faults zk-diff

faults rollback
order "after the rollback"
faults advance finalized
order "in KRaft mode"
faults check
