package display

import (
	"fmt"
	"io"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/tools/color"
)

// printVRRP names the VRRP partners of a group.
func printVRRP(w io.Writer, g status.Group) {
	for _, v := range g.VRRP {
		partner := "no partner was heard, and one that is a backup sends nothing"
		if p := v.Partner; p != nil && p.Master {
			partner = fmt.Sprintf("the partner %v has the VIP, with priority %d", p.Addr, p.Priority)
		} else if p != nil {
			partner = fmt.Sprintf("the partner %v was last heard %v ago, and a backup sends nothing", p.Addr, p.HeardAgo.Round(time.Second))
		}
		fmt.Fprintf(w, "  VRRP router %d, version %d, priority %d: %s\n", v.ID, v.Version, v.Priority, partner)
	}
	if len(g.VRRP) > 0 {
		fmt.Fprintf(w, "  %s: any host of the segment can take the VIP, as with keepalived alone\n", color.To(w).Yellow("while [[vrrp]] is configured"))
	}
}
