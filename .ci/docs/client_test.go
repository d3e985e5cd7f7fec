// A reader's test, for docs/clients.md.
package client

import (
	"flag"
	"fmt"
	"net"
	"os"
	"os/exec"
	"syscall"
	"testing"
	"time"
)

var endpoints = flag.String("etcd", os.Getenv("ETCD_ENDPOINTS"), "client URLs")

func TestPuts(t *testing.T) {
	if etcd := os.Getenv("TEST_ASSET_ETCD"); etcd != "" {
		*endpoints = start(t, etcd)
	}
	if *endpoints == "" {
		t.Fatal("no endpoints")
	}
	t.Setenv("ETCDCTL_ENDPOINTS", *endpoints)
	for attempt, written := 0, 0; written < 30; attempt++ {
		if attempt == 60 {
			t.Fatalf("only %d puts succeeded", written)
		}
		if exec.Command("etcdctl", "put", "key", fmt.Sprint(attempt)).Run() == nil {
			written++
		}
		time.Sleep(100 * time.Millisecond)
	}
}

// Starts etcd as envtest does, and returns its URL.
func start(t *testing.T, path string) string {
	free, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	url := "http://" + free.Addr().String()
	free.Close()
	etcd := exec.Command(path, "--listen-client-urls="+url)
	etcd.Stderr = os.Stderr
	if err := etcd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		etcd.Process.Signal(syscall.SIGTERM)
		if err := etcd.Wait(); err != nil {
			t.Error(err)
		}
	})
	return url
}
