package keepalived

import (
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/tools/importer/report"
)

// This file lists the words that may be left out without asking. Nothing belongs here that decides who gets in, what an app is told,
// which server is up, or who hears of a failure.

// harmlessStatements of keepalived.conf are about its process, and about the tuning of VRRP, ARP, IPVS and checks.
var harmlessStatements = report.KeywordsOf(`
	global_defs router_id lvs_id process_name* max_auto_priority min_auto_priority_delay vrrp_priority vrrp_rt_priority vrrp_no_swap
	checker_priority checker_no_swap dynamic_interfaces nftables* vrrp_iptables vrrp_ipsets debug
	bfd_cpu_affinity bfd_no_swap bfd_priority bfd_process_name bfd_rlimit_* bfd_rt_priority checker_cpu_affinity checker_log_all_failures
	checker_process_name checker_rlimit_* checker_rt_priority vrrp_cpu_affinity vrrp_process_name vrrp_rlimit_* vrrp_netlink_*
	vrrp_rx_bufs_* lvs_netlink_* process_monitor_* config_save_dir tmp_config_directory data_use_instance include_check random_seed
	reload_check_config reload_file umask log_unknown_vrids

	state preempt_delay dont_track_primary mcast_src_ip vmac_xmit_base garp_* gna_interval vrrp_garp_* vrrp_gna_interval
	skip_check_adv_addr vrrp_skip_check_adv_addr higher_prio_send_advert vrrp_higher_prio_send_advert lower_prio_no_advert
	vrrp_lower_prio_no_advert vrrp_startup_delay linkbeat_use_polling promote_secondaries vrrp_mcast_group* vrrp_min_garp
	check_unicast_src vrrp_check_unicast_src down_timer_adverts vrrp_down_timer_adverts vmac_prefix vmac_addr_prefix

	lvs_flush* lvs_sync_daemon* lvs_timeouts nat_mask inhibit_on_failure delay_before_retry warmup

	notification_email notification_email_from smtp_connect_timeout smtp_helo_name no_checker_emails no_email_faults`)

// mail says what keepalived needs to send mail.
type mail struct {
	configured  bool // it has a server and a recipient
	realServers bool // it reports on these without being told to
}

func mailOf(all []*statement) mail {
	defs := globalDefs(all)
	return mail{
		configured:  defs.child("smtp_server") != nil && defs.child("notification_email") != nil,
		realServers: slices.ContainsFunc(all, func(s *statement) bool { return s.child("real_server") != nil }),
	}
}

func isHarmlessStatement(block string, s *statement, m mail) bool {
	switch word := s.words[0]; {
	case strings.HasPrefix(word, "smtp_alert"):
		return !m.configured || report.Keywords{"off", "no", "false"}.Has(s.arg(1))
	case word == "smtp_server":
		return !m.configured || !m.realServers
	case word == "quorum": // one is enough in Tandem, too, and keepalived reads 0 as 1
		return s.arg(1) == "0" || s.arg(1) == "1"
	case word == "priority": // either host can serve
		return block == "vrrp_instance"
	}
	return block == "notification_email" || harmlessStatements.Has(s.words[0])
}

// addRoles adds the roles of the contents of a block. A line with several statements is harmless if all of them are.
func addRoles(roles report.Roles, head *statement, m mail) {
	for _, s := range head.body {
		others, shared := roles.Harmless[s.Key()]
		roles.Harmless[s.Key()] = (others || !shared) && isHarmlessStatement(head.words[0], s, m)
		if !shared {
			roles.Within[s.Key()] = head.Key()
		}
		addRoles(roles, s, m)
	}
}
