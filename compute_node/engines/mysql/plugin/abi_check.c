/*
 * Refuses a server whose binary interface differs from server.h.
 *
 * The loader has compared the functions' arguments, which are part of their symbols. The server has
 * compared the version of its plugin interface. That leaves the sizes of variables and of virtual
 * tables, which the symbol table has, and the offsets of members. For those, one of the server's
 * functions works on a scratch object, and the result must be where server.h expects it.
 */
#define _GNU_SOURCE
#include "plugin.h"

#include <dlfcn.h>
#include <stdio.h>
#include <string.h>

enum { INNODB_PAGE_BYTES = 16384 }; /* of the shim and the storage nodes, whatever the kernel's */
enum { ER_ALTER_OPERATION_NOT_SUPPORTED = 1845 };
enum { CREATE_USED_DEFAULT_CHARSET = 1 << 9, DERIVATION_IMPLICIT = 2 };

/* Far larger than the server's objects, so that a larger one than expected overwrites nothing. */
typedef union Scratch
{
	_Alignas(128) char bytes[4096];
	CreateInfo create;
	AlterInfo alter;
	AlterInplaceInfo inplace;
	UserVariable variable;
	SystemVariable system_variable;
	Table table;
	Key keys[2];
	Handler handler;
} Scratch;

/* Only the checks use these. */
extern unsigned long srv_page_size;
extern long opt_binlog_group_commit_sync_delay; /* the shim sets it */
extern CharacterSet my_charset_utf8mb4_bin;
extern Method variable_methods[] __asm__("_ZTV7sys_var");

void construct_variable(
	SystemVariable *, void *chain, const char *name, const char *comment, int flags, long offset,
	int option, int argument_type, int show_type, long long initial, void *lock, int binlog_status,
	VariableCheck *, VariableUpdate *, const char *substitute, int parse_flag,
	SystemVariable *alias,
	bool
		is_deprecated) __asm__("_ZN7sys_varC2EP13sys_var_chainPKcS3_ili16get_opt_arg_type20enum_"
							   "mysql_show_typexP8PolyLockNS_18binlog_status_enumEPFbPS_P3THDP7set_varEPFbS9_SB_13enum_var_typeES3_iS9_b");
bool set_default_charset(CreateInfo *, const CharacterSet *) __asm__(
	"_Z19set_default_charsetP14HA_CREATE_INFOPK12CHARSET_INFO");
void copy_alter_info(AlterInfo *, const AlterInfo *,
					 void *memory_root) __asm__("_ZN10Alter_infoC1ERKS_P8MEM_ROOT");
void report_unsupported(AlterInplaceInfo *, const char *what, const char *instead) __asm__(
	"_ZN18Alter_inplace_info24report_unsupported_errorEPKcS1_");
void init_user_variable(UserVariable *, Session *, const Text *name, const CharacterSet *) __asm__(
	"_ZN14user_var_entry4initEP3THDRK14Simple_cstringPK12CHARSET_INFO");
bool store_user_variable(
	UserVariable *, const void *value, size_t length, int type, const CharacterSet *,
	int derivation,
	bool
		is_unsigned) __asm__("_ZN14user_var_entry5storeEPKvm11Item_resultPK12CHARSET_INFO10Derivationb");

InnodbIndex *create_index(const char *table, const char *name, unsigned long space,
						  unsigned long type,
						  unsigned long fields) __asm__("_Z21dict_mem_index_createPKcS0_mmm");
void free_index(InnodbIndex *) __asm__("_Z19dict_mem_index_freeP12dict_index_t");
bool differs_from_key(const Table *, const void *key, unsigned index,
					  unsigned key_bytes) __asm__("_Z15key_cmp_if_samePK5TABLEPKhjj");
void construct_handler(Handler *, void *engine,
					   void *share) __asm__("_ZN11ha_innobaseC1EP10handlertonP11TABLE_SHARE");

/* --- sizes ----------------------------------------------------------------------------------- */

#define HAS_DECLARED_SIZE(variable) (bytes_of_symbol(&variable) == sizeof variable)

static bool
variables_fit(void)
{
	return HAS_DECLARED_SIZE(opt_readonly) && HAS_DECLARED_SIZE(opt_super_readonly) &&
		   HAS_DECLARED_SIZE(max_connections) && HAS_DECLARED_SIZE(connection_count) &&
		   HAS_DECLARED_SIZE(table_cache_size) && HAS_DECLARED_SIZE(table_cache_instances) &&
		   HAS_DECLARED_SIZE(table_cache_size_per_instance) && HAS_DECLARED_SIZE(server_version) &&
		   HAS_DECLARED_SIZE(opt_binlog_group_commit_sync_delay) &&
		   HAS_DECLARED_SIZE(error_handler_hook) && HAS_DECLARED_SIZE(srv_page_size) &&
		   HAS_DECLARED_SIZE(default_auth_plugin_name) &&
		   HAS_DECLARED_SIZE(flag_global_instrumentation);
}

static size_t
count_slots(const Method *methods)
{
	return bytes_of_symbol(methods) / sizeof *methods;
}

static bool
has_room_in_copy(const Method *methods, size_t room)
{
	const size_t slots = count_slots(methods);

	return slots > VIRTUAL_TABLE_HEADER && slots <= VIRTUAL_TABLE_HEADER + room;
}

static bool
protocols_fit(void)
{
	return has_room_in_copy(text_protocol_methods, PROTOCOL_METHODS) &&
		   has_room_in_copy(binary_protocol_methods, PROTOCOL_METHODS);
}

static bool
variable_methods_fit(void)
{
	return has_room_in_copy(variable_methods, VARIABLE_METHODS);
}

/* These two have a method that is found by its slot, and not by its address. */
static bool
visitors_fit(void)
{
	return count_slots(list_process_methods) == VISIT_SESSION_SLOT + 1 &&
		   count_slots(fill_process_methods) == VISIT_SESSION_SLOT + 1;
}

static bool
event_methods_fit(void)
{
	return count_slots(event_methods) == EVENT_METHODS;
}

static bool
page_size_fits(void)
{
	return srv_page_size == INNODB_PAGE_BYTES;
}

/* --- offsets --------------------------------------------------------------------------------- */

/* Whether `found` points to that constant of the server. It may be no pointer at all. */
static bool
is_constant(const char *found, const char *expected)
{
	Dl_info object;

	return dladdr(found, &object) && strcmp(found, expected) == 0;
}

static bool
character_set_fits(void)
{
	return is_constant(my_charset_utf8mb4_bin.name, "utf8mb4");
}

/* The callbacks are only markers. */
static bool
system_variable_fits(void)
{
	static const char name[] = "sql_mode";
	VariableCheck *check = (VariableCheck *) (Method) character_set_fits;
	VariableUpdate *update = (VariableUpdate *) (Method) page_size_fits;
	Scratch scratch = {0}, chain = {0};
	SystemVariable *variable = &scratch.system_variable;

	construct_variable(variable, &chain, name, "", 0, 0, 0, 0, 0, 0, NULL, 0, check, update, NULL,
					   0, NULL, false);
	return variable->name.start == name && variable->name.length == strlen(name) &&
		   variable->on_check == check && variable->on_update == update;
}

static bool
perfschema_share_fits(void)
{
	const PerfschemaShare *perpetual = find_perfschema_share("global_status");
	const PerfschemaShare *other = find_perfschema_share("threads");

	return perpetual && perpetual->is_perpetual && other && !other->is_perpetual;
}

static bool
keyword_fits(void)
{
	static const char word[] = "SELECT";
	const Keyword *keyword = find_keyword(&sql_keywords, word, strlen(word));

	return keyword && is_constant(keyword->name, word);
}

static bool
statement_names_fit(void)
{
	return bytes_of_symbol(sql_statement_names) >= MIN_COMMANDS * sizeof(Text) &&
		   sql_statement_names[0].length == strlen("select") &&
		   is_constant(sql_statement_names[0].start, "select");
}

static bool
create_info_fits(void)
{
	Scratch scratch = {0};

	set_default_charset(&scratch.create, &my_charset_utf8mb4_bin);
	return scratch.create.used_fields == CREATE_USED_DEFAULT_CHARSET;
}

/* No function uses `requested_lock` alone. The list just before it shows where that is. */
static bool
alter_info_fits(void)
{
	Scratch empty = {0}, copy = {0}, memory_root = {0};

	copy_alter_info(&copy.alter, &empty.alter, &memory_root);
	return copy.alter.partition_names.last == &copy.alter.partition_names.first;
}

static ErrorHandler *server_handler;
static unsigned reported_code;

static void
note_unsupported(unsigned code, const char *message, int flags)
{
	if (code == ER_ALTER_OPERATION_NOT_SUPPORTED || code == ER_ALTER_OPERATION_NOT_SUPPORTED_REASON)
		reported_code = code;
	else
		server_handler(code, message, flags);
}

/* Likewise for `handler_flags`, by the reason that follows it. No session exists yet. */
static bool
inplace_info_fits(void)
{
	Scratch scratch = {0};

	scratch.inplace.unsupported_reason = "";
	server_handler = error_handler_hook;
	error_handler_hook = note_unsupported;
	report_unsupported(&scratch.inplace, "", "");
	error_handler_hook = server_handler;
	return reported_code == ER_ALTER_OPERATION_NOT_SUPPORTED_REASON;
}

/* The value is so short that it is stored in the object. */
static bool
user_variable_fits(void)
{
	const CharacterSet *collation = &my_charset_utf8mb4_bin;
	const uint64_t value = 1;
	Scratch scratch = {0};
	UserVariable *variable = &scratch.variable;

	init_user_variable(variable, NULL, &(Text){"a", 1}, collation);
	store_user_variable(variable, &value, sizeof value, INT_RESULT, collation, DERIVATION_IMPLICIT,
						true);
	return (uintptr_t) variable->value - (uintptr_t) &scratch < sizeof scratch &&
		   variable->length == sizeof value && variable->type == INT_RESULT &&
		   variable->collation == collation && variable->is_unsigned;
}

static bool
index_fits(void)
{
	enum { SPACE = 0x1234567 };
	InnodbIndex *index = create_index("", "", SPACE, 0, 1);

	if (!index || index->space != SPACE)
		return false;
	free_index(index);
	return true;
}

/* The second key has two parts that are NULL in the row, so the server needs no column. */
static bool
table_fits(void)
{
	const KeyPart parts[] = {{.null_offset = 1, .stored_bytes = 2, .null_bit = 4},
							 {.null_offset = 2, .stored_bytes = 1, .null_bit = 8}};
	char row[] = {0, 4, 8};
	Scratch table = {0}, keys = {0};

	keys.keys[1].parts = parts;
	table.table.keys = keys.keys;
	table.table.rows[0] = row;
	return !differs_from_key(&table.table, "\1\0\1", 1, 3) &&
		   differs_from_key(&table.table, "\1\1\0", 1, 3);
}

/* The constructor sets the members around `table`, and the one before `position`. */
static bool
handler_fits(void)
{
	Scratch scratch = {0};
	char engine, share;
	Handler *handler = &scratch.handler;

	construct_handler(handler, &engine, &share);
	return handler->share == &share && handler->engine == &engine;
}

bool
check_abi(void)
{
	static const struct
	{
		bool (*fits)(void);
		const char *what;
	} checks[] = {
		{variables_fit, "the sizes of its global variables"},
		{protocols_fit, "the virtual tables of Protocol_classic"},
		{variable_methods_fit, "the virtual table of sys_var"},
		{visitors_fit, "the virtual tables of Do_THD_Impl"},
		{event_methods_fit, "the virtual table of dd::Event_impl"},
		{page_size_fits, "InnoDB's page size"},
		{character_set_fits, "the layout of CHARSET_INFO"},
		{system_variable_fits, "the layout of sys_var"},
		{perfschema_share_fits, "the layout of PFS_engine_table_share"},
		{keyword_fits, "the layout of SYMBOL"},
		{statement_names_fit, "the layout of sql_statement_names"},
		{create_info_fits, "the layout of HA_CREATE_INFO"},
		{alter_info_fits, "the layout of Alter_info"},
		{inplace_info_fits, "the layout of Alter_inplace_info"},
		{user_variable_fits, "the layout of user_var_entry"},
		{index_fits, "the layout of dict_index_t"},
		{table_fits, "the layout of TABLE"},
		{handler_fits, "the layout of handler"},
	};
	bool all_fit = true;

	for (size_t i = 0; i < sizeof checks / sizeof *checks; i++)
	{
		if (checks[i].fits())
			continue;
		all_fit = false;
		fprintf(stderr,
				"Boreal's plugin refuses this build of MySQL, which differs in %s. Use the bundled "
				"MySQL (--mysql bundled); if this is that one, report a bug\n",
				checks[i].what);
	}
	return all_fit;
}
