package main

import (
	"time"

	"github.com/tandem-lb/tandem/internal/lab"
)

// What a client does whose line has a round trip and a rate.
const (
	loadUpload   loadMode = "upload"
	loadDownload loadMode = "download"
	loadBeside   loadMode = "beside" // small requests on the connection of a download
	loadPage     loadMode = "page"   // Chromium fetches something while it loads many images
)

var (
	fastLine = &lab.Quality{Delay: 50 * time.Millisecond, Rate: 100e6}
	slowLine = &lab.Quality{Delay: 50 * time.Millisecond, Rate: 5e6}
	poolLine = &lab.Quality{Delay: 20 * time.Millisecond, Rate: 100e6}
)

var farScenarios = []scenario{
	{name: "far-upload", what: "upload over HTTP/1.1", unit: "Mbit/s", mode: loadUpload, tls: true, line: fastLine},
	{name: "far-h2-upload", what: "upload over HTTP/2", unit: "Mbit/s", mode: loadUpload, tls: true, h2: 1, line: fastLine},
	{name: "far-h3-upload", what: "upload over HTTP/3", unit: "Mbit/s", mode: loadUpload, tls: true, h3: 1, line: fastLine},
	{name: "far-download", what: "download over HTTP/1.1", unit: "Mbit/s", mode: loadDownload, tls: true, line: fastLine},
	{name: "far-h2-download", what: "download over HTTP/2", unit: "Mbit/s", mode: loadDownload, tls: true, h2: 1, line: fastLine},
	{name: "far-pool", what: "download from a distant pool", unit: "Mbit/s", mode: loadDownload, tls: true, line: poolLine, farPool: true},
	{name: "far-h2-pool", what: "the same from an `h2` pool", unit: "Mbit/s", mode: loadDownload, tls: true, line: poolLine, farPool: true, h2Pool: true},
	{name: "far-beside", what: "a small response beside a download", unit: "s", mode: loadBeside, tls: true, h2: 1, line: slowLine},
	{name: "far-page", what: "an urgent fetch in a page in Chromium", unit: "s", mode: loadPage, tls: true, h2: 1, line: slowLine},
}
