SET GLOBAL wsrep_gtid_domain_id = 1;
