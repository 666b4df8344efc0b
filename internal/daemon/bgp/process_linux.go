package bgp

import (
	"context"
	"log/slog"
	"os"
	"os/signal"
	"sync"
	"syscall"

	"github.com/tandem-lb/tandem/internal/daemon/ipc"
)

// Run is the whole process that speaks BGP. Routes come over f, one end of a socketpair; the keeper has the
// other end. The process ends when the keeper says so or is gone. The neighbours then forget the routes.
func Run(f *os.File, level *slog.LevelVar, log *slog.Logger) error {
	signal.Ignore(syscall.SIGTERM, syscall.SIGINT, syscall.SIGUSR1)
	keeper, err := ipc.New(f)
	if err != nil {
		return err
	}
	ctx, stop := context.WithCancel(context.Background())
	var work sync.WaitGroup
	defer work.Wait()
	defer stop()
	listening, hangUp := context.WithCancel(context.Background())
	defer hangUp()
	var speaker *Speaker
	_ = keeper.Run(listening, func(m ipc.Message, files []*os.File) {
		for _, f := range files {
			f.Close()
		}
		switch m := m.(type) {
		case *ipc.SpeakerStart:
			level.Set(slog.Level(m.LogLevel))
			if speaker != nil {
				return
			}
			speaker = NewSpeaker(m.BGP, log, func() { _ = keeper.Send(&ipc.Neighbours{Neighbours: speaker.Sessions()}) })
			work.Go(func() { speaker.Run(ctx) })
			_ = keeper.Send(&ipc.Ready{}) // if it fails, the keeper is gone and this process ends
		case *ipc.Routes:
			if speaker != nil {
				speaker.Set(m.Routes)
			}
		case *ipc.Stop:
			hangUp()
		}
	}) // the error only says that the keeper is gone
	return nil
}
