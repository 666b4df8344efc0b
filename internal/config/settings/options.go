package settings

import "github.com/tandem-lb/tandem/lbcore/option"

// These are the types of package option without their UnmarshalJSON, which a struct that embeds them would inherit.
type (
	Limits           option.Limits
	FrontendTimeouts option.FrontendTimeouts
	PoolTimeouts     option.PoolTimeouts
)
