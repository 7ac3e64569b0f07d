package example

// Support code for tests with pykraft. Copy this file; it needs `pykraft` on the PATH.

import (
	"bufio"
	"bytes"
	"encoding/json"
	"io"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"syscall"
	"testing"
)

// JSON is the body of a request to the control interface.
type JSON = map[string]any

// Pykraft is a process with one or more controllers, or with a cluster to migrate.
type Pykraft struct {
	ClusterID string `json:"cluster_id"`
	Control   string `json:"control"`
	// The addresses of a cluster to migrate.
	BootstrapServers string `json:"bootstrap_servers"`
	ZooKeeper        string `json:"zookeeper"`
	t                testing.TB
}

// Start runs `pykraft controller` with further options until the test ends.
// The test fails then if one of its rules has never fired.
func Start(t testing.TB, options ...string) *Pykraft {
	t.Helper()
	arguments := []string{"controller", "--listen", "127.0.0.1:0", "--control", "127.0.0.1:0", "--data", t.TempDir()}
	return start(t, append(arguments, options...))
}

// StartMigration runs a simulated ZooKeeper-mode cluster in the same way, or a real one if $REAL_KAFKA is set.
func StartMigration(t testing.TB, options ...string) *Pykraft {
	t.Helper()
	cluster := []string{"cluster", "--port", "0"}
	if os.Getenv("REAL_KAFKA") != "" {
		cluster = []string{"lab", "up"}
	}
	return start(t, slices.Concat(cluster, []string{"--mode", "zookeeper", "--control", "127.0.0.1:0", "--json"}, options))
}

func start(t testing.TB, arguments []string) *Pykraft {
	t.Helper()
	command := exec.Command("pykraft", arguments...)
	var log bytes.Buffer
	command.Stderr = &log
	stdout, err := command.StdoutPipe()
	if err == nil {
		err = command.Start()
	}
	if err != nil {
		t.Fatalf("cannot start pykraft: %v", err)
	}
	t.Cleanup(func() {
		command.Process.Signal(syscall.SIGTERM)
		if err := command.Wait(); err != nil {
			t.Errorf("pykraft: %v", err)
		}
		if t.Failed() {
			t.Logf("pykraft's log:\n%s", &log)
		}
	})

	// The first line of stdout is the event `ready`.
	p := &Pykraft{t: t}
	events := bufio.NewReader(stdout)
	ready, _ := events.ReadBytes('\n')
	if err := json.Unmarshal(ready, p); err != nil {
		t.Fatalf("pykraft did not start: %v", err)
	}
	go io.Copy(io.Discard, events)
	t.Cleanup(func() { p.Get("/check", nil) })
	return p
}

// Get decodes the response into result, unless that is nil. With wait_s in the query, it waits.
func (p *Pykraft) Get(path string, result any) {
	p.t.Helper()
	p.Send(http.MethodGet, path, JSON{}, result)
}

// Post sends a body, and decodes the response into result, unless that is nil.
func (p *Pykraft) Post(path string, body JSON, result any) {
	p.t.Helper()
	p.Send(http.MethodPost, path, body, result)
}

// Send fails the test unless the status is 200. Call it from the test's goroutine.
func (p *Pykraft) Send(method, path string, body JSON, result any) {
	p.t.Helper()
	must := func(err error) {
		p.t.Helper()
		if err != nil {
			p.t.Fatalf("%s %s: %v", method, path, err)
		}
	}
	encoded, err := json.Marshal(body)
	must(err)
	request, err := http.NewRequest(method, "http://"+p.Control+path, bytes.NewReader(encoded))
	must(err)
	response, err := http.DefaultClient.Do(request)
	must(err)
	defer response.Body.Close()
	content, err := io.ReadAll(response.Body)
	must(err)
	if response.StatusCode != http.StatusOK {
		p.t.Fatalf("%s %s: %s: %s", method, path, response.Status, content)
	}
	if result != nil {
		must(json.Unmarshal(content, result))
	}
}

// BrokerProperties returns the configuration of a broker for this cluster.
func (p *Pykraft) BrokerProperties(id int) map[string]string {
	p.t.Helper()
	var result struct{ Properties map[string]string }
	p.Post("/broker_properties", JSON{"node_id": id}, &result)
	return result.Properties
}
