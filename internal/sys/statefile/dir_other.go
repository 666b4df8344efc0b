//go:build !unix

package statefile

import "errors"

func checkOwn(string) error { return errors.ErrUnsupported }
