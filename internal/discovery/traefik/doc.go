// Package traefik gives Traefik's labels (versions 2 and 3) their meaning. It is pure.
//
// An agent reads the services of a container from its labels ([Services]), announces an app for each, and hands
// balancers the labels as a [Document]. A balancer turns the documents of all containers into pools, rules and filters
// ([Translate]). The result depends only on the set of containers and on the configuration, so all balancers agree.
//
// # Fail closed
//
// A router that cannot be served as it is written still keeps its place, and responds with 404. So its requests do not
// reach another router that lacks its protection. If the reason may be a protection, all routers of its container are
// closed like that.
//
// # What labels cannot do
//
// Whoever has the gossip key can write labels. So they never name a file, an address or a pool of the configuration:
// routers lead to announced containers only, and a sign-in service is a container, or a pool that the configuration
// offers for that purpose. Rules apply only to the host names that a frontend allows (settings.Frontend.WithLabels).
package traefik
