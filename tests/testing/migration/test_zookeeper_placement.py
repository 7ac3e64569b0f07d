"""ZooKeeper mode places replicas as the examples in the documentation of Kafka's AdminUtils show."""

from pykraft.testing.migration.admin_requests.placement import place


def shown(placed):
    return " ".join("".join(map(str, replicas)) for replicas in placed.values())


def test_followers_move_away_from_their_leader_with_each_round():
    placed = place(dict.fromkeys(range(5)), range(10), 3, 0, 0)
    assert shown(placed) == "012 123 234 340 401 023 134 240 301 412"


def test_the_racks_alternate():
    racks = {0: "rack1", 1: "rack3", 2: "rack3", 3: "rack2", 4: "rack2", 5: "rack1"}
    assert shown(place(racks, range(12), 3, 0, 0)) == "031 315 154 542 420 203 042 320 103 531 415 254"
