// Package nft encodes batches of nftables commands and commits each batch as a whole or not at all.
//
// It has the few things that Tandem needs and google/nftables lacks or hides. These are tables that the kernel
// removes with their owner ([Owned]) or that outlive it ([Batch.Keep]), and a write to the network header that
// corrects the transport's checksum ([SetPseudo]). Other expressions come from google/nftables/expr ([Known]).
//
//	c, err := nft.Open()                                // in this thread's network namespace
//	var b nft.Batch
//	b.Table(nft.ARP, "tandem", nft.Owned)
//	b.Chain(nft.ARP, "tandem", nft.Chain{Name: "in", Hook: nft.HookARPIn})
//	b.Rule(nft.ARP, "tandem", "in", nft.Equal(…), nft.Drop)
//	err = c.Commit(&b)
//
// An owned table belongs to the Conn that made it, and nothing else can change it. It goes when the Conn is
// closed or its process dies. A kept table stays, on every kernel. Only one goroutine at a time may use a Conn. The
// package starts no goroutine; [Watcher.Run] needs one.
package nft
