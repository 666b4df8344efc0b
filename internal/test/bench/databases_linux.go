package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"text/tabwriter"

	"github.com/tandem-lb/tandem/internal/test/databases"
)

func databaseScenarios() (names []string) {
	for _, name := range databases.Names {
		names = append(names, name+"-tcp", name+"-nat")
	}
	return names
}

// judgeDatabases runs the scenarios side by side, since it judges no time. It fails if a promise is broken.
func judgeDatabases(ctx context.Context, o options, out, errOut io.Writer) error {
	fmt.Fprintln(out, "seed", o.seed)
	verdicts, errs := make([]databases.Verdict, len(o.scenarios)), make([]error, len(o.scenarios))
	var runs sync.WaitGroup
	for i, scenario := range o.scenarios {
		c := databases.Config{Recipes: o.recipes, Tandem: tandemPath(), Logs: o.logs, Seed: o.seed, Rounds: o.n, Faults: o.faults, Progress: errOut}
		c.Name, c.Mode, _ = strings.Cut(scenario, "-")
		if c.Dir, errs[i] = os.MkdirTemp(os.Getenv(workVar), scenario); errs[i] == nil {
			runs.Go(func() { verdicts[i], errs[i] = databases.Run(ctx, c) })
		}
	}
	runs.Wait()
	t := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "\tsteps\trows\tlost\tto a former writer\tchanges of the writer\tneedless\tsessions ended\tneedless")
	var broken []error
	for i, v := range verdicts {
		fmt.Fprintf(t, "%s\t%d\t%d\t%d\t%d\t%d\t%d\t%d\t%d\n", o.scenarios[i], v.Steps, v.Rows, v.Lost, v.Stale, v.Moves, v.NeedlessMoves, v.Ends, v.NeedlessEnds)
		for _, finding := range v.Findings {
			broken = append(broken, fmt.Errorf("%s: %s", o.scenarios[i], finding))
		}
		if errs[i] != nil {
			broken = append(broken, fmt.Errorf("%s: %w", o.scenarios[i], errs[i]))
		}
	}
	return errors.Join(append(broken, t.Flush())...)
}
