/*
 * Aurora's parameters that change nothing in Boreal. They are defined so that pg_settings has them,
 * and shows what the parameter group says (aws_api/engines/no_effect.py).
 *
 * Numbers are strings, which no stored value can fail to be.
 *
 * postgresql.conf is read before this library is loaded, and an unknown name without a dot is fatal
 * there. Such a parameter is set in the file by an alias: boreal.apg_ccm_enabled.
 */
#include "extension.h"

#include "utils/guc.h"

typedef struct Parameter
{
	const char *name;
	const char *initial;
	GucContext context;
} Parameter;

static const Parameter flags[] = {
	{"apg_ccm_enabled", "off", PGC_SIGHUP},
	{"apg_enable_batch_mode_function_execution", "off", PGC_USERSET},
	{"apg_enable_correlated_any_transform", "off", PGC_USERSET},
	{"apg_enable_function_migration", "off", PGC_USERSET},
	{"apg_enable_not_in_transform", "off", PGC_USERSET},
	{"apg_enable_remove_redundant_inner_joins", "off", PGC_USERSET},
	{"apg_enable_semijoin_push_down", "off", PGC_USERSET},
	{"apg_plan_mgmt.use_plan_baselines", "off", PGC_USERSET},
	{"aurora.enhanced_logical_replication", "off", PGC_SIGHUP},
	{"aurora.logical_replication_backup", "off", PGC_SIGHUP},
	{"aurora.logical_replication_globaldb", "off", PGC_SIGHUP},
	{"aurora_compute_plan_id", "off", PGC_USERSET}, /* tools collect plans if it is on */
	{"rds.adaptive_autovacuum", "on", PGC_SIGHUP},
	{"rds.enable_memory_management", "on", PGC_SIGHUP},
	{"rds.enable_plan_management", "off", PGC_SIGHUP},
};

static const Parameter strings[] = {
	{"apg_plan_mgmt.capture_plan_baselines", "off", PGC_USERSET},
	{"apg_plan_mgmt.max_databases", "10", PGC_SIGHUP},
	{"apg_plan_mgmt.max_plans", "10000", PGC_SIGHUP},
	{"apg_plan_mgmt.plan_retention_period", "32", PGC_SIGHUP},
	{"apg_plan_mgmt.unapproved_plan_execution_threshold", "0", PGC_USERSET},
	{"rds.babelfish_status", "off", PGC_SIGHUP},
	{"rds.force_admin_logging_level", "disabled", PGC_SIGHUP},
	{"rds.force_autovacuum_logging_level", "warning", PGC_SIGHUP},
	{"rds.log_retention_period", "4320", PGC_SIGHUP},
	{"rds.logical_wal_cache", "2048", PGC_SIGHUP},
	{"rds.pg_stat_ramdisk_size", "0", PGC_SIGHUP},
	{"rds.rds_superuser_reserved_connections", "2", PGC_SIGHUP},
	{"rds.superuser_variables", "session_replication_role", PGC_SIGHUP},
};

static const char description[] = "One of Aurora's parameters. Changing it has no effect.";

static void
define_flag(const Parameter *flag, bool *value)
{
	*value = strcmp(flag->initial, "on") == 0;
	if (!strchr(flag->name, '.')) /* the alias has the same variable */
		DefineCustomBoolVariable(psprintf("boreal.%s", flag->name), description, NULL, value,
								 *value, flag->context, GUC_NO_SHOW_ALL, NULL, NULL, NULL);
	DefineCustomBoolVariable(flag->name, description, NULL, value, *value, flag->context, 0, NULL,
							 NULL, NULL);
}

void
init_aurora_parameters(void)
{
	static bool flag_values[lengthof(flags)];
	static char *string_values[lengthof(strings)];

	for (size_t i = 0; i < lengthof(flags); i++)
		define_flag(&flags[i], &flag_values[i]);
	for (size_t i = 0; i < lengthof(strings); i++)
		DefineCustomStringVariable(strings[i].name, description, NULL, &string_values[i],
								   strings[i].initial, strings[i].context, 0, NULL, NULL, NULL);
}
