// Command checker reads a history of calls as JSON from standard input, and checks with Porcupine that each
// shard behaved as one register. Its exit status is 0 if so, 1 if not, and 2 if it cannot tell.
package main

import (
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"time"

	"github.com/anishathalye/porcupine"
)

// A call returns the register's value, and replaces it unless Write is empty.
type call struct {
	Client int
	Shard  int
	Write  string
	Result *string // nil when the outcome is unknown
	Began  int64
	Ended  int64
}

var register = porcupine.Model{
	Partition: func(history []porcupine.Operation) (parts [][]porcupine.Operation) {
		byShard := map[int][]porcupine.Operation{}
		for _, operation := range history {
			shard := operation.Input.(call).Shard
			byShard[shard] = append(byShard[shard], operation)
		}
		for _, part := range byShard {
			parts = append(parts, part)
		}
		return parts
	},
	Init: func() any { return "" },
	Step: func(state, input, _ any) (bool, any) {
		c := input.(call)
		legal := c.Result == nil || *c.Result == state.(string)
		if c.Write == "" {
			return legal, state
		}
		return legal, c.Write
	},
	DescribeOperation: func(input, _ any) string {
		c, result := input.(call), "unknown"
		if c.Result != nil {
			result = fmt.Sprintf("%q", *c.Result)
		}
		return fmt.Sprintf("shard %d: swap(%q) -> %s", c.Shard, c.Write, result)
	},
}

func main() {
	picture := flag.String("picture", "", "the HTML file that shows a history which is not linearizable")
	timeout := flag.Duration("timeout", 2*time.Minute, "the time after which the check gives up")
	flag.Parse()

	var calls []call
	if err := json.NewDecoder(os.Stdin).Decode(&calls); err != nil {
		fmt.Fprintln(os.Stderr, "cannot read the history:", err)
		os.Exit(2)
	}
	history := make([]porcupine.Operation, len(calls))
	for i, c := range calls {
		history[i] = porcupine.Operation{ClientId: c.Client, Input: c, Call: c.Began, Return: c.Ended}
	}
	result, info := porcupine.CheckOperationsVerbose(register, history, *timeout)
	switch result {
	case porcupine.Ok:
		return
	case porcupine.Illegal:
		if *picture != "" {
			if err := porcupine.VisualizePath(register, info, *picture); err != nil {
				fmt.Fprintln(os.Stderr, "cannot write the picture:", err)
			}
		}
		os.Exit(1)
	default:
		fmt.Fprintln(os.Stderr, "the check did not finish within", *timeout)
		os.Exit(2)
	}
}
