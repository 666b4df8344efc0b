// Package databases puts real database clusters behind a pair of balancers in a lab, and judges what their clients get.
// The clusters are Patroni with etcd, and three Galera nodes. The balancers' configuration is that of the recipes.
//
// Clients write numbered rows through the VIP, on long sessions and on new ones, while the steps of a seed happen one
// after the other. Each row records its server. [History.Judge] defines what must not happen, and judges no duration.
package databases
