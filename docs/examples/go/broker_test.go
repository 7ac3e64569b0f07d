package example

import "testing"

func startBroker(t *testing.T, p *Pykraft, id int) {
	go RunBroker(t.Context(), p.ClusterID, p.BrokerProperties(id))
}

func TestBrokerRetriesItsRegistration(t *testing.T) {
	p := Start(t)
	p.Post("/on", JSON{"api": "BrokerRegistration", "error": "REQUEST_TIMED_OUT", "times": 2}, nil)

	startBroker(t, p, 7)
	p.Get("/brokers?id=7&wait_s=30", nil)

	var rejected []JSON
	p.Get("/requests?api=BrokerRegistration&broker=7&error=REQUEST_TIMED_OUT", &rejected)
	if len(rejected) != 2 {
		t.Errorf("expected 2 rejected registrations, got %d", len(rejected))
	}
}

func TestBrokerFindsTheNextLeader(t *testing.T) {
	p := Start(t, "--controllers", "3")
	var before, after struct{ Epoch int }
	p.Get("/leader?wait_s=30", &before)
	p.Post("/kill_leader", nil, nil)

	startBroker(t, p, 7)
	p.Get("/brokers?id=7&wait_s=30", nil)

	p.Get("/leader?wait_s=30", &after)
	var dead []JSON
	p.Get("/controllers?running=false", &dead)
	if len(dead) != 1 || after.Epoch <= before.Epoch {
		t.Errorf("expected a failover, got epochs %d and %d with %d dead", before.Epoch, after.Epoch, len(dead))
	}
}
