package databases

import (
	"context"
	"fmt"
	"os/exec"
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/lab/site"
	"github.com/tandem-lb/tandem/internal/test/kit"
)

// A database is a kind of cluster.
type database struct {
	recipe   string // in docs/recipes
	variant  string // the heading of another pool in it; "": none
	port     uint16
	protocol kit.SQL
	hostname string // an expression of SQL
	members  int    // the first servers, which hold data
	// script runs a server in its own folder, also after a crash. It gets the blocks of the recipe that are not Tandem's.
	script func(n *node, recipe []string) string
	// whole reports whether all members replicate, so that the database itself loses no row with one of them.
	whole func(ctx context.Context, r *run) bool
	// switchover takes the role from a server in order.
	switchover func(ctx context.Context, r *run, from *node) error
}

// Names are those of the setups. The last two differ only in the balancers' pool.
var Names = []string{"postgresql", "mariadb", "galera"}

var kinds = map[string]database{
	"postgresql": {"postgresql", "", 5432, kit.Postgres{}, "current_setting('lab.host')", 2, patroniScript, patroniWhole, patroniSwitchover},
	"mariadb":    {"mariadb", "", 3306, kit.MySQL{}, "@@hostname", 3, galeraScript, galeraWhole, galeraSwitchover},
	"galera":     {"mariadb", "Three Galera nodes", 3306, kit.MySQL{}, "@@hostname", 3, galeraScript, galeraWhole, galeraSwitchover},
}

const galeraLibrary = "/usr/lib/galera/libgalera_smm.so"

// Missing returns an error with the remedy if this machine lacks a program.
func Missing() error {
	for _, program := range []string{kit.PostgresDir() + "/postgres", "patroni", "etcd", "curl", "/usr/sbin/mariadbd", "rsync"} {
		if _, err := exec.LookPath(program); err != nil {
			return fmt.Errorf("%w: apt-get install postgresql patroni python3-etcd etcd-server curl mariadb-server galera-4 rsync", err)
		}
	}
	return nil
}

const createLedger = "CREATE TABLE IF NOT EXISTS ledger (n int PRIMARY KEY, server varchar(16))"

// patroniScript runs etcd on the third server, which has no faults.
func patroniScript(n *node, _ []string) string {
	etcd := serverAddr(2)
	if n.addr == etcd {
		return fmt.Sprintf("exec etcd --data-dir /run/etcd --listen-client-urls http://%v:2379 --advertise-client-urls http://%[1]v:2379", etcd)
	}
	return fmt.Sprintf(`
cat > patroni.yml <<END
scope: lab
name: %[1]s
restapi: {listen: "%[2]v:8008", connect_address: "%[2]v:8008"}
etcd3: {host: "%[3]v:2379"}
watchdog: {mode: "off"}
bootstrap:
  initdb: [no-sync, no-locale, {wal-segsize: "1"}]
  dcs:
    ttl: 25
    loop_wait: 2
    retry_timeout: 10
    synchronous_mode: true
    postgresql: {use_pg_rewind: true, parameters: {max_connections: 30, wal_keep_size: 64MB}}
postgresql:
  listen: "*:5432"
  connect_address: "%[2]v:5432"
  data_dir: $PWD/data
  bin_dir: %[4]s
  pgpass: $PWD/pgpass
  remove_data_directory_on_rewind_failure: true
  remove_data_directory_on_diverged_timelines: true
  basebackup: [no-sync, {checkpoint: fast}]
  authentication: {superuser: {username: app}, replication: {username: replicator}}
  pg_hba: [local all all trust, host all all samenet trust, host replication all samenet trust]
  parameters: {fsync: "off", shared_buffers: 8MB, dynamic_shared_memory_type: mmap, unix_socket_directories: /run, lab.host: %[1]s}
END
rm -f data/postmaster.pid
exec patroni patroni.yml`, n.Name(), n.addr, etcd, kit.PostgresDir())
}

func patroniWhole(ctx context.Context, r *run) bool {
	return slices.ContainsFunc(r.members(), func(n *node) bool {
		_, err := site.Run(ctx, r.client, "/usr/bin/curl", "-qsf", "--noproxy", "*", "-m", "5", fmt.Sprintf("http://%v:8008/synchronous", n.addr))
		return err == nil
	})
}

func patroniSwitchover(ctx context.Context, r *run, from *node) error {
	_, err := site.Run(ctx, r.client, "/usr/bin/curl", "-qsS", "--fail-with-body", "--noproxy", "*", "-d", fmt.Sprintf(`{"leader": %q}`, from.Name()),
		fmt.Sprintf("http://%v:8008/switchover", from.addr))
	return err
}

// galeraScript lets the first server found the cluster, with the recipe's users. The others copy its state, and so does
// a server that has crashed. Each has its own tmpdir, since a server that starts deletes the temporary tables there.
func galeraScript(n *node, recipe []string) string {
	users := slices.DeleteFunc(slices.Clone(recipe), func(block string) bool { return !strings.HasPrefix(block, "CREATE USER") })
	return fmt.Sprintf(`
cat > my.cnf <<END
[mysqld]
datadir = $PWD/data
tmpdir = /run
socket = /run/mysqld.sock
pid_file = /run/mysqld.pid
skip_name_resolve
max_connections = 30
binlog_format = ROW
innodb_buffer_pool_size = 16M
innodb_log_file_size = 8M
innodb_flush_log_at_trx_commit = 2
innodb_use_native_aio = 0
debug_no_sync
wsrep_on = ON
wsrep_provider = %[1]s
wsrep_provider_options = "gcache.size=8M; evs.suspect_timeout=PT10S; evs.inactive_timeout=PT30S; evs.install_timeout=PT15S; pc.recovery=false"
wsrep_cluster_address = gcomm://%[2]v,%[3]v,%[4]v
wsrep_node_address = %[5]v
wsrep_node_name = %[6]s
wsrep_sst_method = rsync
wsrep_sst_donor = web3,
END
cat > users.sql <<'END'
FLUSH PRIVILEGES;
CREATE DATABASE app;
CREATE USER app;
GRANT ALL ON app.* TO app;
%[7]s
END
if [ ! -d data ] && [ %[5]v = %[2]v ]; then
	mariadb-install-db --defaults-file="$PWD/my.cnf" --skip-test-db --wsrep-on=OFF
	mariadbd --defaults-file="$PWD/my.cnf" --wsrep-on=OFF --bootstrap < users.sql
	set -- --wsrep-new-cluster
fi
mkdir -p data
rm -f data/*.pid
exec mariadbd --defaults-file="$PWD/my.cnf" "$@"`,
		galeraLibrary, serverAddr(0), serverAddr(1), serverAddr(2), n.addr, n.Name(), strings.Join(users, ""))
}

func galeraWhole(ctx context.Context, r *run) bool {
	return !slices.ContainsFunc(r.members(), func(n *node) bool { return !galeraSynced(ctx, r, n) })
}

func galeraSynced(ctx context.Context, r *run, n *node) bool {
	got, _ := r.ask(ctx, n.addr, "SELECT variable_value FROM information_schema.global_status WHERE variable_name = 'wsrep_local_state_comment'")
	return slices.Equal(got, []string{"Synced"})
}

// galeraSwitchover stops the server, since Galera has no primary.
func galeraSwitchover(ctx context.Context, r *run, from *node) error { return r.stop(ctx, from) }
