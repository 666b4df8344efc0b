package keeper

import (
	"log/slog"

	"github.com/tandem-lb/tandem/internal/forward/handover"
)

// disableLRO prepares a device for forwarding. A card that refuses also shows in the result of the self-test.
func disableLRO(device string, log *slog.Logger) {
	changed, err := handover.DisableLRO(device)
	if len(changed) > 0 {
		log.Info("turned off LRO, since the packets that it merges cannot be forwarded", "interfaces", changed)
	}
	if err != nil {
		log.Warn("LRO could not be turned off; forwarded packets may be lost", "err", err)
	}
}
