// One member of a hashicorp/memberlist cluster as a process; see benchmarks/peers/README.md.
package main

import (
	"bufio"
	"encoding/hex"
	"encoding/json"
	"flag"
	"io"
	"log"
	"net"
	"os"
	"os/signal"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"time"

	"github.com/hashicorp/memberlist"
)

const (
	joinRetry    = time.Second
	leaveTimeout = 5 * time.Second
)

type seeds []string

func (s *seeds) String() string { return "" }

func (s *seeds) Set(address string) error {
	*s = append(*s, address)
	return nil
}

type report struct {
	Time    float64  `json:"t"`
	Event   string   `json:"event"`
	Size    int      `json:"size,omitempty"`
	Members []string `json:"members,omitempty"`
	Earlier []int    `json:"earlier,omitempty"`
}

// view is this process's view of the membership. Each change is printed, but neither before the
// process is ready nor once it leaves. Sizes come in batches until the first view of batchUntil.
type view struct {
	mutex       sync.Mutex
	members     map[string]bool
	withMembers bool
	printing    bool
	batchUntil  int
	formed      bool
	pending     []report
}

func (v *view) NotifyJoin(node *memberlist.Node) { v.change(node.Name, true) }

func (v *view) NotifyLeave(node *memberlist.Node) { v.change(node.Name, false) }

func (v *view) NotifyUpdate(*memberlist.Node) {}

func (v *view) change(name string, present bool) {
	v.mutex.Lock()
	defer v.mutex.Unlock()
	if v.members[name] == present {
		return
	}
	if present {
		v.members[name] = true
	} else {
		delete(v.members, name)
	}
	v.print()
}

func (v *view) listening() {
	v.mutex.Lock()
	defer v.mutex.Unlock()
	write(report{Time: now(), Event: "listening"})
	v.printing = true
	v.print()
}

func (v *view) leaving() {
	v.mutex.Lock()
	defer v.mutex.Unlock()
	v.printing = false
}

func (v *view) print() {
	if !v.printing {
		return
	}
	line := report{Time: now(), Event: "view", Size: len(v.members)}
	if v.withMembers {
		for name := range v.members {
			line.Members = append(line.Members, name)
		}
		slices.Sort(line.Members)
	}
	v.pending = append(v.pending, line)
	v.formed = v.formed || line.Size == v.batchUntil
	if v.withMembers || v.formed || line.Size == 1 {
		v.flush()
	} else if len(v.pending) == 1 {
		time.AfterFunc(time.Second, func() {
			v.mutex.Lock()
			defer v.mutex.Unlock()
			v.flush()
		})
	}
}

func (v *view) flush() {
	if last := len(v.pending) - 1; last >= 0 {
		line := v.pending[last]
		for _, earlier := range v.pending[:last] {
			line.Earlier = append(line.Earlier, int((line.Time-earlier.Time)*1e6), earlier.Size)
		}
		write(line)
		v.pending = nil
	}
}

func now() float64 { return float64(time.Now().UnixMicro()) / 1e6 }

func write(line report) {
	encoded, err := json.Marshal(line)
	if err == nil {
		_, err = os.Stdout.Write(append(encoded, '\n'))
	}
	if err != nil {
		log.Fatal(err)
	}
}

// release waits for a line; false when the process is to end instead.
func release(input *bufio.Reader, stop <-chan os.Signal) bool {
	line := make(chan error, 1)
	go func() {
		_, err := input.ReadString('\n')
		line <- err
	}()
	select {
	case err := <-line:
		if err != nil {
			log.Fatal("standard input ended before the line to join at")
		}
		return true
	case <-stop:
		return false
	}
}

// join tries the seeds until one answers. A process whose only seed is itself founds the
// cluster. False when the process is to end instead.
func join(list *memberlist.Memberlist, listen string, through seeds, pause time.Duration, stop <-chan os.Signal) bool {
	others := slices.DeleteFunc(through, func(seed string) bool { return seed == listen })
	for len(others) > 0 {
		answered, err := list.Join(others)
		if answered > 0 {
			break
		}
		log.Printf("no seed has answered, trying again: %v", err)
		select {
		case <-time.After(pause):
		case <-stop:
			return false
		}
	}
	return true
}

// configure returns the default configuration of a member at this address.
func configure(listen string, events memberlist.EventDelegate) *memberlist.Config {
	host, service, err := net.SplitHostPort(listen)
	if err != nil {
		log.Fatalf("--listen: %v", err)
	}
	port, err := strconv.Atoi(service)
	if err != nil {
		log.Fatalf("--listen: %v", err)
	}
	config := memberlist.DefaultLANConfig()
	config.Name = listen
	config.BindAddr, config.AdvertiseAddr = host, host
	config.BindPort, config.AdvertisePort = port, port
	config.Events = events
	config.LogOutput = withoutDebug{}
	return config
}

func main() {
	if len(os.Args) > 1 && os.Args[1] == "group" {
		runGroup(os.Args[2:])
	}
	var through seeds
	listen := flag.String("listen", "", "HOST:PORT")
	flag.Var(&through, "seed", "HOST:PORT; any number")
	noMembers := flag.Bool("no-members", false, "print only the sizes of the views")
	wait := flag.Bool("wait", false, "join at a line on standard input")
	exitWithStdin := flag.Bool("exit-with-stdin", false, "end at once when standard input ends")
	batchUntil := flag.Int("batch-until", 0, "print at once from the first view of this size on")
	var key []byte
	flag.Func("secret-file", "encrypt with the hexadecimal key in this file", func(name string) error {
		text, err := os.ReadFile(name)
		if err == nil {
			key, err = hex.DecodeString(string(text))
		}
		return err
	})
	flag.Parse()
	stop := make(chan os.Signal, 2)
	signal.Notify(stop, syscall.SIGTERM, syscall.SIGINT)

	view := &view{members: map[string]bool{}, withMembers: !*noMembers, batchUntil: *batchUntil}
	config := configure(*listen, view)
	config.SecretKey = key
	list, err := memberlist.Create(config)
	if err != nil {
		log.Fatal(err)
	}
	view.listening()
	input := bufio.NewReader(os.Stdin)
	released := !*wait || release(input, stop)
	if *exitWithStdin {
		go func() {
			_, _ = io.Copy(io.Discard, input)
			os.Exit(1)
		}()
	}
	if released && join(list, *listen, through, joinRetry, stop) {
		<-stop
	}
	view.leaving()
	if err := list.Leave(leaveTimeout); err != nil {
		log.Print(err)
	}
	if err := list.Shutdown(); err != nil {
		log.Fatal(err)
	}
}
