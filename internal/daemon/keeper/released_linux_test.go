package keeper

import (
	"testing"

	"github.com/tandem-lb/tandem/internal/test/pinned"
)

func TestAProgramThatMovesTheVIPGetsTheReleasedJSON(t *testing.T) {
	pinned.JSON(t, "testdata/%s.json", map[string]any{"request": moverRequest{}})
}
