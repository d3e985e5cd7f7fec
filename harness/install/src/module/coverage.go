package main

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime/coverage"
	"strings"
	"sync"
	"syscall"
	"time"

	"go.etcd.io/etcd/pkg/v3/osutil"
)

// Writes what was reached so far three times per second, since members end by SIGKILL: into the
// directory that GOCOVERDIR names, or "coverage" in the working directory.
func init() {
	// Unless the plan decides, enable etcd's assertions, which are code that users can run. The lock
	// assertions are slow because they read the stack, so only a third of the members get them.
	if _, set := os.LookupEnv("ETCD_VERIFY"); !set {
		verify := "storage_wal"
		if os.Getpid()%3 == 0 {
			verify = "all"
		}
		os.Setenv("ETCD_VERIFY", verify)
	}
	dir := os.Getenv("GOCOVERDIR")
	if dir == "" {
		dir = "coverage"
		startAgain(dir)
	}
	go func() {
		part := filepath.Join(dir, fmt.Sprintf("part-%d", os.Getpid()))
		if err := os.MkdirAll(part, 0o700); err != nil {
			fmt.Fprintln(os.Stderr, "no coverage:", err)
			return
		}
		if err := coverage.WriteMetaDir(dir); err != nil {
			fmt.Fprintln(os.Stderr, "no coverage:", err)
			return
		}
		var writing sync.Mutex
		write := func() {
			writing.Lock()
			defer writing.Unlock()
			if err := coverage.WriteCountersDir(part); err != nil {
				fmt.Fprintln(os.Stderr, "no more coverage:", err)
				return
			}
			replace(part, dir)
		}
		for times := 0; ; times++ {
			write()
			// Once more when it was asked to end, and has: after etcd's own handler, which comes when it has
			// started, soon or late.
			if times == 5 || times == 50 {
				osutil.RegisterInterruptHandler(write)
			}
			time.Sleep(300 * time.Millisecond)
		}
	}()
}

// Go writes what was reached at an exit, too, but only where the variable was there from the start.
func startAgain(dir string) {
	err := os.MkdirAll(dir, 0o700)
	if err == nil {
		err = syscall.Exec("/proc/self/exe", os.Args, append(os.Environ(), "GOCOVERDIR="+dir))
	}
	fmt.Fprintln(os.Stderr, "no coverage of exits:", err)
}

// Moves counters to one file per process, whole at any time: covcounters.<meta>.<pid>.<time>.
func replace(part, dir string) {
	files, _ := filepath.Glob(filepath.Join(part, "covcounters.*"))
	for _, file := range files {
		name := filepath.Base(file)
		name = name[:strings.LastIndexByte(name, '.')] + ".0"
		if err := os.Rename(file, filepath.Join(dir, name)); err != nil {
			fmt.Fprintln(os.Stderr, "coverage:", err)
		}
	}
}
