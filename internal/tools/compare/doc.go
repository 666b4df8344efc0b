// Package compare shows whether an imported configuration does what the old one did.
//
// It starts HAProxy with the old file and Tandem with the new one, each in a host of its own in the lab, where
// every address is local and a mock answers in place of each server. Nothing outside the lab is touched. Then it
// compares, in this order:
//
//  1. the ports on which the programs listen, as the kernel lists them;
//  2. the checks that the servers get;
//  3. the requests that package importer makes of the old file's conditions;
//  4. for each result of these, other methods, headers, spellings, responses and handshakes, and how repeated requests
//     are shared among the servers, and whether a client meets the same host at each port;
//  5. what happens while the servers restart, and when they show a certificate that nobody has signed;
//  6. who gets the requests while the servers fail their checks.
//
// The requests cover each address of each bind, each host, path, method, header, source and password in a condition, and
// pairs of them. Their variants include HTTP/1.0, gzip, a WebSocket and errors of the server. The handshakes include TLS 1.1
// and 1.2, HTTP/2, no server name, and client certificates that are missing or foreign; a test authority replaces each
// ca-file. Shares come from 60 requests: without cookies, with the program's own, and with those that HAProxy has set.
// The regular servers fail their checks first, and then the backups.
//
// Of each request it compares all that the client and the server see, except for the headers that concern one
// connection. The few ways in which Tandem differs on purpose, for every file, are listed apart (see intended_linux.go), and so
// is all that could not be asked. The questions end after three minutes.
package compare
