// Several members in one process, each with its own port; see benchmarks/peers/README.md.
package main

import (
	"bufio"
	"bytes"
	"encoding/json"
	"flag"
	"io"
	"log"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
)

const batch = 100 * time.Millisecond

// viewPrinter prints every view of the members with its own time, many to a line.
type viewPrinter struct {
	mutex   sync.Mutex
	sizes   []int
	pending []float64
	news    chan struct{}
}

func (p *viewPrinter) add(member, change int) {
	p.mutex.Lock()
	defer p.mutex.Unlock()
	if len(p.pending) == 0 {
		p.news <- struct{}{}
	}
	p.sizes[member] += change
	p.pending = append(p.pending, float64(member), now(), float64(p.sizes[member]))
}

func (p *viewPrinter) run() {
	for range p.news {
		time.Sleep(batch)
		p.mutex.Lock()
		line := map[string]any{"t": now(), "event": "views", "sizes": slices.Clone(p.sizes), "views": p.pending}
		p.pending = nil
		p.mutex.Unlock()
		if err := json.NewEncoder(os.Stdout).Encode(line); err != nil {
			log.Fatal(err)
		}
	}
}

// counter follows the size of one member's view.
type counter struct {
	printer *viewPrinter
	member  int
}

func (c counter) NotifyJoin(*memberlist.Node) { c.printer.add(c.member, 1) }

func (c counter) NotifyLeave(*memberlist.Node) { c.printer.add(c.member, -1) }

func (c counter) NotifyUpdate(*memberlist.Node) {}

// withoutDebug drops the line that memberlist logs for each connection.
type withoutDebug struct{}

func (withoutDebug) Write(line []byte) (int, error) {
	if bytes.Contains(line, []byte("[DEBUG]")) {
		return len(line), nil
	}
	return os.Stderr.Write(line)
}

func runGroup(arguments []string) {
	var addresses seeds
	flags := flag.NewFlagSet("group", flag.ExitOnError)
	flags.Var(&addresses, "listen", "HOST:PORT; once for each member")
	seed := flags.String("seed", "", "HOST:PORT")
	factor := flags.Float64("slow", 1, "multiply all timers")
	var delays []time.Duration
	flags.Func("delay", "SECONDS from the release to the join; once for each member", func(text string) error {
		delay, err := time.ParseDuration(text + "s")
		delays = append(delays, delay)
		return err
	})
	_ = flags.Parse(arguments) // it exits on an error
	slow := func(usual time.Duration) time.Duration { return time.Duration(float64(usual) * *factor) }

	printer := &viewPrinter{sizes: make([]int, len(addresses)), news: make(chan struct{}, 1)}
	released := make(chan struct{})
	for member, address := range addresses {
		c := configure(address, counter{printer, member})
		for _, timer := range []*time.Duration{
			&c.TCPTimeout, &c.PushPullInterval, &c.ProbeInterval, &c.ProbeTimeout,
			&c.GossipInterval, &c.GossipToTheDeadTime, &c.DeadNodeReclaimTime, &c.QueueCheckInterval,
		} {
			*timer = slow(*timer)
		}
		list, err := memberlist.Create(c)
		if err != nil {
			log.Fatal(err)
		}
		go func() {
			<-released
			if delays != nil {
				time.Sleep(delays[member])
			}
			join(list, address, seeds{*seed}, slow(joinRetry), nil)
		}()
	}
	write(report{Time: now(), Event: "listening"})
	go printer.run()
	input := bufio.NewReader(os.Stdin)
	release(input, nil)
	close(released)
	_, _ = io.Copy(io.Discard, input)
	os.Exit(1)
}
