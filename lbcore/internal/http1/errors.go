package http1

import (
	"cmp"
)

// An Error says why a message was refused. All values are predeclared: returning one allocates nothing, and two
// may be compared by pointer.
//
// The parsers return *Error, never an error interface; test it against nil before turning it into an error. After any
// error, the rest of the connection's bytes cannot be trusted, so the caller must close it. If the faulty message was a
// request, the caller sends the error response first.
type Error struct {
	Status int    // what to answer the client with: 400, 413, 414, 417, 431, 501, 505; always 502 for a response
	Reason string // a short stable name such as "cl-and-te", for logs, counters and tests
	code   code
}

// Error implements error.
func (e *Error) Error() string { return "it has " + e.Flaw() }

// A code names one cause of refusal; it becomes an *Error once it is known from which side the message came.
type code uint8

const (
	ok code = iota
	emptyLine
	badMethod
	longMethod
	badTarget
	badTargetForm
	badTargetEscape
	badTargetBackslash
	connectMethod
	badVersion
	otherVersion
	longLine
	largeHead
	manyFields
	bareCR
	bareLF
	controlByte
	obsFold
	spaceBeforeColon
	badName
	emptyName
	lookalikeName
	hostMissing
	hostTwice
	badHost
	clAndTE
	clTwice
	badCL
	teTwice
	badTE
	otherTE
	teIn10
	badConnection
	manyOptions
	otherExpect
	largeBody
	badStatusLine
	speaksTLS
	speaksHTTP2
	badStatus
	switching
	badChunkSize
	chunkOverflow
	badChunkExt
	longChunkExt
	badChunkEnd
	badTrailer
	longTrailer
	truncated
	codes
)

// refused maps each code to the Error for a request that has this fault.
var refused = [codes]Error{
	emptyLine:          {400, "empty-line", emptyLine},
	badMethod:          {400, "method", badMethod},
	longMethod:         {501, "method-too-long", longMethod},
	badTarget:          {400, "target", badTarget},
	badTargetForm:      {400, "target-form", badTargetForm},
	badTargetEscape:    {400, "target-escape", badTargetEscape},
	badTargetBackslash: {400, "target-backslash", badTargetBackslash},
	connectMethod:      {501, "connect", connectMethod},
	badVersion:         {400, "version", badVersion},
	otherVersion:       {505, "version-unsupported", otherVersion},
	longLine:           {414, "line-too-long", longLine},
	largeHead:          {431, "head-too-large", largeHead},
	manyFields:         {431, "too-many-fields", manyFields},
	bareCR:             {400, "bare-cr", bareCR},
	bareLF:             {400, "bare-lf", bareLF},
	controlByte:        {400, "control-byte", controlByte},
	obsFold:            {400, "obs-fold", obsFold},
	spaceBeforeColon:   {400, "space-before-colon", spaceBeforeColon},
	badName:            {400, "field-name", badName},
	emptyName:          {400, "field-name-empty", emptyName},
	lookalikeName:      {400, "field-name-lookalike", lookalikeName},
	hostMissing:        {400, "host-missing", hostMissing},
	hostTwice:          {400, "host-twice", hostTwice},
	badHost:            {400, "host", badHost},
	clAndTE:            {400, "cl-and-te", clAndTE},
	clTwice:            {400, "cl-twice", clTwice},
	badCL:              {400, "cl", badCL},
	teTwice:            {400, "te-twice", teTwice},
	badTE:              {400, "te", badTE},
	otherTE:            {501, "te-unsupported", otherTE},
	teIn10:             {400, "te-in-1.0", teIn10},
	badConnection:      {400, "connection", badConnection},
	manyOptions:        {400, "connection-options", manyOptions},
	otherExpect:        {417, "expect", otherExpect},
	largeBody:          {413, "body-too-large", largeBody},
	badStatusLine:      {400, "status-line", badStatusLine},
	speaksTLS:          {400, "tls", speaksTLS},
	speaksHTTP2:        {400, "http2", speaksHTTP2},
	badStatus:          {400, "status-code", badStatus},
	switching:          {400, "switching-protocols", switching},
	badChunkSize:       {400, "chunk-size", badChunkSize},
	chunkOverflow:      {400, "chunk-overflow", chunkOverflow},
	badChunkExt:        {400, "chunk-ext", badChunkExt},
	longChunkExt:       {400, "chunk-ext-too-long", longChunkExt},
	badChunkEnd:        {400, "chunk-end", badChunkEnd},
	badTrailer:         {400, "trailer", badTrailer},
	longTrailer:        {400, "trailer-too-long", longTrailer},
	truncated:          {400, "truncated", truncated},
}

// HeadTooLarge is the error for a request with too large a head.
var HeadTooLarge = &refused[largeHead]

// badGateway has the same reasons for messages from a backend: any error there is a 502 for the client.
var badGateway = func() (t [codes]Error) {
	for i, e := range refused {
		t[i] = Error{Status: 502, Reason: e.Reason, code: e.code}
	}
	return t
}()

// Limits bound what one message may cost. They apply to requests and responses alike. The zero value means
// the defaults.
type Limits struct {
	// Head bounds the bytes of the start line and the fields, including their line ends. A request with more gets
	// status 431. 0 means DefaultHead.
	Head int
	// Line bounds the bytes of the request or status line, without its CRLF. A request with more gets status 414. 0
	// means DefaultLine.
	Line int
	// Fields bounds the number of field lines. A request with more gets status 431. 0 means DefaultFields.
	Fields int
	// Body bounds the Content-Length of a request. A request with more gets status 413. 0 means no limit at all.
	Body int64
}

// The defaults and maximums of Limits. A limit above its maximum is lowered to that maximum.
const (
	DefaultHead   = 16 << 10
	DefaultLine   = 8 << 10
	DefaultFields = 100

	MaxHead   = 1<<16 - 1 // in bytes; offsets into a head are stored in 16 bits
	MaxFields = 1<<12 - 1
)

// Implementation constants.
const (
	maxMethod   = 32   // bytes of a method; a longer one gets status 501 (RFC 9112, 3)
	maxOptions  = 32   // field names in Connection; few, because each is compared with every field of the head
	maxChunkExt = 256  // bytes of the extensions of one chunk (RFC 9112, 7.1.1)
	maxTrailer  = 8192 // bytes of the trailer section (RFC 9112, 7.1.2)

	// maxExcessExt bounds by how many bytes the extensions of all chunks together may exceed the content. Extensions
	// take time to parse and carry no content. An upload that puts a signature into the extension of each chunk stays
	// far below this bound if its chunks have a few KiB.
	maxExcessExt = 16 << 10
)

// resolved returns l with defaults and bounds applied; nil means the defaults.
func (l *Limits) resolved() Limits {
	if l == nil {
		l = &Limits{}
	}
	return Limits{
		Head:   min(cmp.Or(l.Head, DefaultHead), MaxHead),
		Line:   cmp.Or(l.Line, DefaultLine),
		Fields: min(cmp.Or(l.Fields, DefaultFields), MaxFields),
		Body:   l.Body,
	}
}
