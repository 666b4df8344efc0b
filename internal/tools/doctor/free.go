package doctor

// IPv6ByHand is the advice where 'tandem init' cannot help, since [Home] and [Taken] know only IPv4.
const IPv6ByHand = `for IPv6, follow "Set up by hand" in docs/start/install.md`
