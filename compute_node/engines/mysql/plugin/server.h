/*
 * The parts of MySQL 8.4's binary interface that the plugin uses.
 *
 * The server's package has no headers. A function is named by its C++ symbol, and the server
 * refuses to load the plugin if one is missing. A struct that the server allocates is declared only
 * up to the last member that is used. abi_check.c compares these declarations with the server.
 *
 * They hold for x86-64 and for aarch64. Declare no function that returns a class: the two pass the
 * address of such a result differently, and a symbol does not tell what its function returns.
 */
#ifndef BOREAL_MYSQL_SERVER_H
#define BOREAL_MYSQL_SERVER_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

_Static_assert(sizeof(long) == 8 && __BYTE_ORDER__ == __ORDER_LITTLE_ENDIAN__,
			   "the offsets below are those of a 64-bit, little-endian machine");

typedef struct Session Session; /* THD */

typedef struct Text
{
	const char *start;
	size_t length;
} Text;

/* libstdc++'s std::string_view. A server with libc++ has other symbols. */
typedef struct StringView
{
	size_t length;
	const char *start;
} StringView;

/* --- plugins and their variables ------------------------------------------------------------- */

enum { PLUGIN_INTERFACE = 0x010B, AUDIT_PLUGIN = 5, AUTHENTICATION_PLUGIN = 7 };
enum {
	VARIABLE_BOOL = 0x001,
	VARIABLE_INT = 0x002,
	VARIABLE_STRING = 0x005,
	VARIABLE_PER_SESSION = 0x100,
	VARIABLE_READ_ONLY = 0x200,
	VARIABLE_NO_OPTION = 0x800,
	VARIABLE_HIDDEN = 0x400 /* an option that SQL does not show */
};

typedef struct Variable
{
	int flags;
	const char *name, *comment;
	void *check, *update, *value;
	int initial, least, most, step; /* of an integer; all 0 for the other types */
} Variable;

/* A plugin's variable that has a value in each session. */
#define SESSION_VARIABLE(type)                                                                     \
	struct                                                                                         \
	{                                                                                              \
		int flags;                                                                                 \
		const char *name, *comment;                                                                \
		void *check, *update;                                                                      \
		int offset;                                                                                \
		type initial;                                                                              \
		type *(*value)(Session *, int offset);                                                     \
	}

typedef SESSION_VARIABLE(bool) SessionFlag;
typedef SessionFlag InnodbFlag;
typedef SESSION_VARIABLE(char *) InnodbString;

enum { SHOW_LONGLONG = 4, SHOW_SCOPE_GLOBAL = 1 };

typedef struct StatusVariable /* SHOW_VAR */
{
	const char *name;
	void *value;
	int type, scope;
} StatusVariable;

typedef struct Plugin
{
	int type;
	void *descriptor;
	const char *name, *author, *description;
	int license;
	int (*init)(void *), (*check_uninstall)(void *), (*deinit)(void *);
	unsigned version;
	StatusVariable *status_variables;
	Variable **variables;
	void *reserved;
	unsigned long flags;
} Plugin;

extern Plugin builtin_innobase_plugin[];

/* --- audit events ---------------------------------------------------------------------------- */

enum {
	AUDIT_INTERFACE = 0x0401,
	EVENT_CONNECTION = 1,
	EVENT_PARSE = 2,
	EVENT_TABLE = 4,
	EVENT_COMMAND = 8,
	EVENT_QUERY = 9,
	EVENT_CLASSES = 13
};
enum {
	CONNECTED = 1,
	BEFORE_PARSE = 1,
	TABLE_READ = 1,
	TABLE_CHANGED = 2 | 4 | 8, /* opened to insert, update or delete */
	COMMAND_START = 1,
	COMMAND_END = 2,
	QUERY_START = 1,
	NESTED_QUERY_START = 2,
	QUERY_END = 4 | 8, /* also in a procedure, but not in a trigger or function */
	QUERY_REWRITTEN = 1
};

typedef struct AuditDescriptor
{
	int interface_version;
	void (*release)(Session *);
	int (*notify)(Session *, int event_class, const void *event); /* not 0: the statement fails */
	unsigned long wanted[EVENT_CLASSES];
} AuditDescriptor;

typedef struct ConnectionEvent
{
	int kind, status; /* not 0: the login has failed */
} ConnectionEvent;

enum { COM_CHANGE_USER = 17, COM_RESET_CONNECTION = 31 };
enum { COM_QUIT = 1, COM_STMT_SEND_LONG_DATA = 24, COM_STMT_CLOSE = 25 }; /* have no response */

typedef struct CommandEvent
{
	int kind, status; /* at the end: the number of the command's error, or 0 */
	unsigned long connection_id;
	int command;
} CommandEvent;

typedef struct ParseEvent
{
	int kind;
	int *flags;
	Text query; /* with all later statements of the same request */
	Text *rewritten;
} ParseEvent;

typedef struct TableEvent
{
	int kind;
	unsigned long connection_id;
	int command;
	Text query;
	const void *character_set;
	Text schema, table;
} TableEvent;

typedef struct QueryEvent
{
	int kind, status;
	unsigned long connection_id;
	int command; /* an index into sql_statement_names */
	Text query;
} QueryEvent;

extern Text sql_statement_names[];

/* --- authentication -------------------------------------------------------------------------- */

enum { AUTHENTICATION_INTERFACE = 0x0201, LOGIN_ACCEPTED = -1, LOGIN_REFUSED = 0 };
enum { NO_TRANSPORT = 0, TRANSPORT_TLS = 4 };

typedef struct Channel
{
	int (*read_packet)(struct Channel *, unsigned char **packet); /* the length, or -1 */
} Channel;

typedef struct Login
{
	const char *user; /* NULL until the client's first packet is read */
	unsigned user_length;
	const char *stored;
	unsigned long stored_length;
	char account[97], external_user[512];
	int password_used;
} Login;

typedef struct AuthenticationDescriptor
{
	int interface_version;
	const char *client_plugin; /* NULL: any */
	int (*authenticate)(Channel *, Login *);
	int (*hash_password)(char *hash, unsigned *hash_length, const char *, unsigned);
	int (*validate_hash)(char *, unsigned);
	int (*set_salt)(const char *, unsigned, unsigned char *salt, unsigned char *salt_length);
	unsigned long flags;
	void *compare_password;
} AuthenticationDescriptor;

/* --- loadable functions ---------------------------------------------------------------------- */

enum { STRING_RESULT = 0, INT_RESULT = 2, FUNCTION_ERROR_BYTES = 512 };

typedef struct Call
{
	bool nullable;
	unsigned decimals;
	unsigned long max_length;
	char *buffer;
} Call;

typedef struct Arguments
{
	unsigned count;
	int *types;
	void **values; /* NULL for SQL's NULL */
} Arguments;

typedef char *StringFunction(Call *, Arguments *, char *short_result, unsigned long *length,
							 unsigned char *is_null, unsigned char *failed);

bool register_function(
	const char *name, int result_type, StringFunction *,
	bool (*begin)(Call *, Arguments *, char *error),
	void (*end)(
		Call
			*)) __asm__("_ZN26mysql_udf_registration_imp12udf_registerEPKc11Item_resultPFvvEPFbP8UDF_INITP8UDF_"
						"ARGSPcEPFvS6_E");
bool unregister_function(const char *name, int *was_present) __asm__(
	"_ZN26mysql_udf_registration_imp14udf_unregisterEPKcPi");
bool set_result_attribute(Call *, const char *name, const void *value) __asm__(
	"_ZN22mysql_udf_metadata_imp10result_setEP8UDF_INITPKcPv");

/* --- sessions -------------------------------------------------------------------------------- */

enum { MODE_ANSI_QUOTES = 1 << 2, MODE_NO_BACKSLASH_ESCAPES = 1 << 20 };
enum { MODE_NO_UNSIGNED_SUBTRACTION = 1 << 6 };
enum { MODE_NO_ZERO_IN_DATE = 1 << 23, MODE_NO_ZERO_DATE = 1 << 24, MODE_INVALID_DATES = 1 << 25 };
#define MODE_PAD_CHAR_TO_FULL_LENGTH (UINT64_C(1) << 31)
#define MODE_TIME_TRUNCATE_FRACTIONAL (UINT64_C(1) << 32)
enum { ER_ACCESS_DENIED_ERROR = 1045, ER_NOT_SUPPORTED_YET = 1235 };
enum {
	ER_DISK_FULL = 1021,
	ER_CON_COUNT_ERROR = 1040,
	ER_LOCK_WAIT_TIMEOUT = 1205,
	ER_SPECIFIC_ACCESS_DENIED_ERROR = 1227,
	ER_OPTION_PREVENTS_STATEMENT = 1290,
	ER_INSIDE_TRANSACTION_PREVENTS_SWITCH_BINLOG_FORMAT = 1679,
	ER_CANT_EXECUTE_IN_READ_ONLY_TRANSACTION = 1792,
	ER_READ_ONLY_MODE = 1836,
	ER_ALTER_OPERATION_NOT_SUPPORTED_REASON = 1846
};

typedef struct CharacterSet
{
	unsigned numbers[4];
	const char *name;
} CharacterSet;

extern bool opt_readonly, opt_super_readonly;
extern unsigned long max_connections;
extern unsigned long table_cache_size, table_cache_instances, table_cache_size_per_instance;
extern unsigned connection_count __asm__("_ZN26Connection_handler_manager16connection_countE");

Session *current_session(void) __asm__("_Z19thd_get_current_thdv");
int thd_killed(Session *);
unsigned long thd_get_thread_id(Session *); /* its CONNECTION_ID() */
void visit_sessions(void (*)(Session *, uint64_t argument),
					uint64_t argument) __asm__("_Z14do_for_all_thdPFvP3THDmEm");
void clean_up_session(Session *) __asm__("_ZN3THD7cleanupEv");
int session_socket(Session *) __asm__("_Z10thd_get_fdP3THD");
int session_transport(Session *) __asm__("_ZNK3THD12get_vio_typeEv");
int is_replication_applier(Session *) __asm__("_Z16thd_slave_threadPK3THD");
const CharacterSet *session_character_set(Session *) __asm__("_Z11thd_charsetP3THD");
char get_security_context(Session *, void **context) __asm__(
	"_Z24thd_get_security_contextP3THDPP16Security_context");
char
get_security_option(void *context, const char *name,
					Text *value) __asm__("_Z27security_context_get_optionP16Security_contextPKcPv");

typedef struct Grant /* std::pair<bool, bool>, which both processors return as an integer */
{
	bool is_granted, is_grantable;
} Grant;

Grant has_global_grant(void *context, const char *privilege,
					   size_t length) __asm__("_ZN16Security_context16has_global_grantEPKcm");
void *find_variable(const char *name, size_t length) __asm__("_Z19intern_find_sys_varPKcm");
void *session_value(void *variable, Session *) __asm__("_ZN7sys_var15session_var_ptrEP3THD");
void *global_value(void *variable) __asm__("_ZN7sys_var14global_var_ptrEv");
int get_session_attribute(Session *, const char *name,
						  void *value) __asm__("_ZN24mysql_thd_attributes_imp3getEP3THDPKcPv");
/* For the attributes that are strings of the component services, such as "schema". */
int get_string_data(void *string, const char **start, size_t *length, void **character_set) __asm__(
	"_ZN16mysql_string_imp8get_dataEP15my_h_string_impPPKcPmPP18CHARSET_INFO_h_imp");
void destroy_string(void *string) __asm__("_ZN16mysql_string_imp7destroyEP15my_h_string_imp");
bool is_in_transaction(Session *) __asm__("_Z25thd_is_transaction_activeP3THD");
void *statement_malloc(Session *, size_t size) __asm__("_Z9thd_allocP3THDm");
void set_query(Session *, Text) __asm__("_ZN3THD9set_queryE17MYSQL_LEX_CSTRING");

typedef struct HashNode
{
	const struct HashNode *next;
	const char *key; /* if that is a std::string */
} HashNode;

/* The members of libstdc++'s std::unordered_map. */
typedef struct HashTable
{
	void *buckets;
	size_t bucket_count;
	const HashNode *first;
	size_t size;
	float max_load_factor;
	size_t next_resize;
} HashTable;

/* The first members of user_var_entry (sql/item_func.h). */
typedef struct UserVariable
{
	const char *value; /* NULL for SQL's NULL */
	size_t length;
	int type;
	const void *owner_query_and_name[4];
	const void *collation;
	int derivation, repertoire;
	bool is_unsigned;
} UserVariable;

enum { SESSION_SCOPE = 1, OPTION_NOT_AUTOCOMMIT = 1 << 19, OPTION_NO_FOREIGN_KEY_CHECKS = 1 << 26 };
int get_user_var_str(const char *name, char *value, size_t size, unsigned decimals, int *is_null);
long long thd_test_options(Session *, long long options);
bool has_transaction_status(Session *) __asm__("_Z36thd_in_active_multi_stmt_transactionPK3THD");
const void *computed_value(void *variable, Session *, int scope, StringView key) __asm__(
	"_ZN7sys_var9value_ptrEP3THD13enum_var_typeSt17basic_string_viewIcSt11char_traitsIcEE");
void *session_protocol(Session *) __asm__("_ZN3THD20get_protocol_classicEv");
bool write_packet(void *protocol, const void *, size_t) __asm__("_ZN16Protocol_classic5writeEPKhm");
bool flush_packets(void *protocol) __asm__("_ZN16Protocol_classic5flushEv");

enum { ISO_READ_UNCOMMITTED = 0, ISO_READ_COMMITTED = 1, ISO_REPEATABLE_READ = 2 };
int thd_tx_is_dd_trx(Session *); /* whether it reads the dictionary in a transaction of its own */
int thd_tx_isolation(Session *); /* of the present transaction, or of the next */
bool set_tx_isolation(Session *, int level,
					  bool one_shot) __asm__("_Z16set_tx_isolationP3THD17enum_tx_isolationb");

enum { AS_STATEMENT = 1 };
int flush_row_events(Session *, bool ends_statement,
					 bool is_transactional) __asm__("_ZN3THD31binlog_flush_pending_rows_eventEbb");
int log_statement(Session *, int format, const char *text, size_t length, bool is_transactional,
				  bool is_direct, bool omits_schema,
				  int error) __asm__("_ZN3THD12binlog_queryENS_22enum_binlog_query_typeEPKcmbbbi");

void raise_error(unsigned code, const char *format, int flags,
				 ...) __asm__("_Z15my_printf_errorjPKciz");
enum { SEVERITY_WARNING = 1 };
void push_warning(Session *, int severity, unsigned code, const char *text) __asm__(
	"_Z12push_warningP3THDN13Sql_condition19enum_severity_levelEjPKc");
void *server_malloc(unsigned key, size_t size, int flags) __asm__("_Z9my_mallocjmi");

/* --- what differs between 8.0 and 8.4 -------------------------------------------------------- */

extern char server_version[60];

typedef struct Keyword /* SYMBOL */
{
	const char *name;
} Keyword;

extern char sql_keywords __asm__("_ZN8Lex_hash12sql_keywordsE");
Keyword *find_keyword(const void *keywords, const char *word,
					  unsigned length) __asm__("_ZNK8Lex_hash15get_hash_symbolEPKcj");

/* The default of the login's first exchange, which the greeting names. */
extern Text default_auth_plugin_name;

/* Both return true if the SET must fail. */
struct SystemVariable;
typedef bool VariableCheck(struct SystemVariable *, Session *, void *assignment);
typedef bool VariableUpdate(struct SystemVariable *, Session *, int scope);

typedef struct SystemVariable /* sys_var */
{
	void *methods;
	struct SystemVariable *next;
	Text name;
	char unused[0xA0];
	VariableCheck *on_check, *pre_update;
	VariableUpdate *on_update;
} SystemVariable;

/* Both take a list. `add_variables` returns true if it fails. */
bool add_variables(SystemVariable *) __asm__("_Z33add_dynamic_system_variable_chainP7sys_var");
void
remove_variables(SystemVariable *) __asm__("_Z36delete_dynamic_system_variable_chainP7sys_var");

enum { MIN_COMMANDS = 150 }; /* sql_statement_names has more */
int thd_sql_command(Session *);
/* Copies what fits, with a zero byte, and returns its length. */
size_t copy_query(Session *, char *into, size_t size) __asm__("_Z14thd_query_safeP3THDPcm");

typedef struct ResultColumn /* Send_field */
{
	const char *schema, *table, *original_table, *name;
} ResultColumn;

extern void (*text_protocol_methods[])(void) __asm__("_ZTV13Protocol_text");
extern void (*binary_protocol_methods[])(void) __asm__("_ZTV15Protocol_binary");
bool send_column(void *protocol, ResultColumn *, const void *character_set) __asm__(
	"_ZN16Protocol_classic19send_field_metadataEP10Send_fieldPK12CHARSET_INFO");

/* --- open tables ----------------------------------------------------------------------------- */

enum { HA_NOSAME = 1, HA_MULTI_VALUED_KEY = 1 << 19, HA_BLOB_PART = 32, MARK_COLUMNS_READ = 1 };

typedef struct KeyPart /* KEY_PART_INFO */
{
	void *column;
	unsigned offset, null_offset;
	uint16_t value_bytes, stored_bytes; /* the latter with a length and a byte for NULL */
	uint16_t column_number, flags;
	uint8_t type, null_bit;
} KeyPart;

typedef struct Key /* KEY */
{
	unsigned bytes;
	unsigned long flags, actual_flags;
	unsigned part_count, actual_part_count;
	char unused[0x30];
	const KeyPart *parts;
	char also_unused[0x60];
} Key;

typedef struct Table /* TABLE */
{
	char unused[0x68];
	char *rows[2]; /* adjacent buffers */
	char also_unused[0x70];
	const Key *keys; /* NULL without any */
} Table;

/* The parts follow the keys in one allocation. TABLE_SHARE has their number behind a mutex. */
static inline const Key *
end_of_keys(const Table *table)
{
	return table->keys ? (const Key *) table->keys->parts : NULL;
}

static inline bool
is_null_in(const char *row, const KeyPart *part)
{
	return part->null_bit && (row[part->null_offset] & part->null_bit);
}

/* The list of keys ends with NULL. */
int compare_keys(const Key **, const void *row,
				 const void *other_row) __asm__("_Z11key_rec_cmpPP3KEYPhS2_");
void *find_column(Table *, const char *name) __asm__("_Z23find_field_in_table_sefP5TABLEPKc");
void mark_column(Table *, void *column,
				 int use) __asm__("_ZN5TABLE16mark_column_usedEP5Field17enum_mark_columns");
uint64_t bigint_value(const void *column) __asm__("_ZNK14Field_longlong7val_intEv");
void set_bigint(void *column, unsigned long long) __asm__("_Z19set_field_ulonglongP5Fieldy");

typedef struct MemoryRoot /* room for a MEM_ROOT, which is empty if it is all zeros */
{
	void *unused[32];
} MemoryRoot;

void clear_memory_root(MemoryRoot *) __asm__("_ZN8MEM_ROOT5ClearEv");

/* --- InnoDB's handlers ----------------------------------------------------------------------- */

typedef void (*Method)(void);

/* The arrays are the virtual tables of the handlers of plain and of partitioned tables. */
extern Method innobase_methods[] __asm__("_ZTV11ha_innobase");
extern Method innopart_methods[] __asm__("_ZTV11ha_innopart");

typedef int ExternalLock(void *handler, Session *, int lock_type); /* F_RDLCK, F_WRLCK or F_UNLCK */

ExternalLock innobase_external_lock __asm__("_ZN11ha_innobase13external_lockEP3THDi");
ExternalLock innopart_external_lock __asm__("_ZN11ha_innopart13external_lockEP3THDi");

typedef void *StoreLock(void *handler, Session *, void *locks, int lock_type);

StoreLock innobase_store_lock __asm__(
	"_ZN11ha_innobase10store_lockEP3THDPP13THR_LOCK_DATA13thr_lock_type");
StoreLock innopart_store_lock __asm__(
	"_ZN11ha_innopart10store_lockEP3THDPP13THR_LOCK_DATA13thr_lock_type");

enum { HA_EXTRA_NO_READ_LOCKING = 48 };
int innobase_extra(void *handler,
				   int request) __asm__("_ZN11ha_innobase5extraE17ha_extra_function");

typedef struct Handler
{
	Method *methods; /* the destructor is the first */
	void *share;
	Table *table;
	uint64_t unused[2];
	void *engine;
	void *position; /* `ref` */
} Handler;

typedef void Destructor(Handler *);
typedef int HandlerOpen(Handler *, const char *path, int mode, unsigned flags,
						const void *definition);
typedef int RowRead(Handler *, void *row);
typedef int IndexRead(Handler *, void *row, const void *key, unsigned key_bytes, int comparison);

enum { HA_ERR_KEY_NOT_FOUND = 120, HA_ERR_OUT_OF_MEM = 128 };

HandlerOpen innobase_open __asm__("_ZN11ha_innobase4openEPKcijPKN2dd5TableE");
Handler *innobase_clone(Handler *, const char *path,
						MemoryRoot *) __asm__("_ZN11ha_innobase5cloneEPKcP8MEM_ROOT");
int close_handler(Handler *) __asm__("_ZN7handler8ha_closeEv");
IndexRead innobase_index_read __asm__("_ZN11ha_innobase10index_readEPhPKhj16ha_rkey_function");
int innobase_count_rows(Handler *,
						unsigned long long *count) __asm__("_ZN11ha_innobase7recordsEPy");
void innobase_position(Handler *, const void *row) __asm__("_ZN11ha_innobase8positionEPKh");
int innobase_rnd_init(Handler *, bool is_sequential) __asm__("_ZN11ha_innobase8rnd_initEb");
int innobase_rnd_pos(Handler *, void *row,
					 const void *position) __asm__("_ZN11ha_innobase7rnd_posEPhS0_");

typedef struct InnodbIndex /* dict_index_t */
{
	uint64_t id;
	void *heap;
	const char *name, *table_name;
	void *table;
	unsigned space;
} InnodbIndex;

enum { HA_ERR_RBR_LOGGING_FAILED = 161, CLUSTERED_INDEX = 64 /* MAX_KEY */ };
#define GENERATED_CLUSTERED_INDEX "GEN_CLUST_INDEX" /* of a table without a primary key */

typedef int RowChange(Handler *, const void *row);
typedef int RowUpdate(Handler *, const void *before, void *after);

RowChange innobase_write_row __asm__("_ZN11ha_innobase9write_rowEPh");
RowUpdate innobase_update_row __asm__("_ZN11ha_innobase10update_rowEPKhPh");
RowChange innobase_delete_row __asm__("_ZN11ha_innobase10delete_rowEPKh");

typedef InnodbIndex *IndexLookup(Handler *, unsigned number);

IndexLookup innobase_index __asm__("_ZN11ha_innobase18innobase_get_indexEj");

enum { HA_READ_NEXT = 1, HA_KEY_SCAN_NOT_ROR = 128 };
unsigned long innobase_index_flags(const Handler *, unsigned number, unsigned part,
								   bool all_parts) __asm__("_ZNK11ha_innobase11index_flagsEjjb");
bool is_referenced(const void *table) __asm__(
	"_Z39dict_table_is_referenced_by_foreign_keyPK12dict_table_t");

bool is_temporary_name(const char *table_name) __asm__("_Z27row_is_mysql_tmp_table_namePKc");

enum { TRANSACTION_MIN_BYTES = 512 }; /* of trx_t */

void **innodb_transaction(Session *) __asm__("_Z10thd_to_trxP3THD");
/* Creates the session's transaction, or copies foreign_key_checks and unique_checks into it. */
void *refresh_innodb_transaction(Session *) __asm__("_Z16check_trx_existsP3THD");
/* The result is a plain struct of this one member, which both processors return as an integer. */
uint64_t undo_number(void *transaction) __asm__("_Z15trx_savept_takeP5trx_t");

void *allocate_transaction(void) __asm__("_Z22trx_allocate_for_mysqlv");
/* The first member of the ReadView is the lowest transaction id that was not yet assigned. */
const uint64_t *assign_read_view(void *transaction) __asm__("_Z20trx_assign_read_viewP5trx_t");
void free_transaction(void *) __asm__("_Z18trx_free_for_mysqlP5trx_t"); /* with its read view */

/* --- in-place ALTER TABLE -------------------------------------------------------------------- */

enum {
	INPLACE_SHARED_LOCK_AFTER_PREPARE = 3,
	INPLACE_NO_LOCK_AFTER_PREPARE = 5,
	INPLACE_NO_LOCK = 6
};
enum { ALTER_TABLE_LOCK_NONE = 1, ALTER_TABLE_LOCK_SHARED = 2 };
enum {
	CREATE_USED_ROW_FORMAT = 1 << 15,
	CREATE_USED_KEY_BLOCK_SIZE = 1 << 19,
	CREATE_USED_TABLESPACE = 1 << 25
};

/* Sets of `handler_flags`. handler0alter.cc lists the members of InnoDB's. */
#define CHANGE_CREATE_OPTION (UINT64_C(1) << 24)
#define INNOBASE_ONLINE_CREATE UINT64_C(0x4000000005)	  /* a new secondary index */
#define INNOBASE_ALTER_REBUILD UINT64_C(0x20010704B0)	  /* includes CHANGE_CREATE_OPTION */
#define INNOBASE_INPLACE_IGNORE UINT64_C(0x3C2000E080000) /* of no concern to InnoDB */

typedef struct CreateInfo /* HA_CREATE_INFO */
{
	char unused[0xC0];
	uint64_t used_fields;
} CreateInfo;

typedef struct AlterInfo
{
	char unused[0x120];
	struct
	{
		void *first, **last; /* `last` points to `first` in an empty list */
		unsigned count;
	} partition_names;
	unsigned partition_count;
	int requested_algorithm;
	int requested_lock;
} AlterInfo;

typedef struct AlterInplaceInfo
{
	const CreateInfo *create_info;
	AlterInfo *alter_info;
	char unused[0x60];
	uint64_t handler_flags;
	char also_unused[0x10];
	const char *unsupported_reason;
} AlterInplaceInfo;

/* handler::check_if_supported_inplace_alter */
typedef int InplaceCheck(void *handler, void *altered_table, AlterInplaceInfo *);

InplaceCheck innobase_check_inplace __asm__(
	"_ZN11ha_innobase32check_if_supported_inplace_alterEP5TABLEP18Alter_inplace_info");
InplaceCheck innopart_check_inplace __asm__(
	"_ZN11ha_innopart32check_if_supported_inplace_alterEP5TABLEP18Alter_inplace_info");

/* --- the binlog ------------------------------------------------------------------------------ */

extern Method binlog_methods[] __asm__("_ZTV13MYSQL_BIN_LOG");

int binlog_commit(void *binlog, Session *,
				  bool is_whole_transaction) __asm__("_ZN13MYSQL_BIN_LOG6commitEP3THDb");
void thd_binlog_pos(Session *, const char **file, unsigned long long *position);

enum { BINLOG_FORMAT_MIXED = 0, BINLOG_FORMAT_ROW = 2 };

typedef bool RowLogger(Session *, Table *, bool is_transactional, const void *before,
					   const void *after);

RowLogger log_deleted_row __asm__(
	"_ZN21Delete_rows_log_event27binlog_row_logging_functionEP3THDP5TABLEbPKhS5_");
RowLogger log_updated_row __asm__(
	"_ZN21Update_rows_log_event27binlog_row_logging_functionEP3THDP5TABLEbPKhS5_");
int log_row(Table *, const void *before, const void *after,
			RowLogger *) __asm__("_Z14binlog_log_rowP5TABLEPKhS2_PFbP3THDS0_bS2_S2_E");

extern Method delete_event_methods[] __asm__("_ZTV21Delete_rows_log_event");
extern Method update_event_methods[] __asm__("_ZTV21Update_rows_log_event");

/* `applier` is a Relay_log_info. */
int
apply_rows_event(void *event,
				 void *applier) __asm__("_ZN14Rows_log_event14do_apply_eventEPK14Relay_log_info");
void clear_tables_to_lock(void *applier) __asm__("_ZN14Relay_log_info20clear_tables_to_lockEv");

typedef struct BinlogStorageObserver /* replication.h */
{
	uint32_t bytes;
	int (*after_flush)(void *parameters, const char *file, unsigned long long offset);
	int (*after_sync)(void *parameters, const char *file, unsigned long long offset);
} BinlogStorageObserver;

int register_binlog_storage_observer(BinlogStorageObserver *, void *plugin);
int unregister_binlog_storage_observer(BinlogStorageObserver *, void *plugin);

/* --- what clients see of a reader ------------------------------------------------------------ */

enum { MODE_NO_ENGINE_SUBSTITUTION = 1 << 30 };
enum { COM_BINLOG_DUMP = 18, COM_REGISTER_REPLICA = 21, COM_BINLOG_DUMP_GTID = 30 };

typedef void ErrorHandler(unsigned code, const char *message, int flags);

extern ErrorHandler *error_handler_hook;

/* Do_THD_Impl::operator(), which has no exported symbol. It follows the two destructors. */
typedef void VisitSession(void *visitor, Session *);
enum { VISIT_SESSION_SLOT = 4 };

extern Method list_process_methods[] __asm__("_ZTV17List_process_list"); /* SHOW PROCESSLIST */
extern Method fill_process_methods[] __asm__("_ZTV17Fill_process_list"); /* information_schema */

/* It sums the sessions' status variables for SHOW GLOBAL STATUS. */
extern Method status_visitor_methods[] __asm__("_ZTV29PFS_connection_status_visitor");
VisitSession add_session_status __asm__("_ZN29PFS_connection_status_visitor9visit_THDEP3THD");

/* dd::Event::set_event_status, which has no exported symbol, in the table of that base class. */
typedef void SetEventStatus(void *event, int status);
enum { SET_EVENT_STATUS_SLOT = 144, EVENT_METHODS = 169 };
enum { EVENT_ENABLED = 1, EVENT_DISABLED = 2, EVENT_REPLICA_SIDE_DISABLED = 3 };

extern Method event_methods[] __asm__("_ZTVN2dd10Event_implE");

extern Method show_replica_status_methods[] __asm__("_ZTV27Sql_cmd_show_replica_status");
bool
show_replica_status(void *statement,
					Session *) __asm__("_ZN27Sql_cmd_show_replica_status13execute_innerEP3THD");
/* Without a channel it sends the columns and no row. */
bool show_channel_status(Session *,
						 void *channel) __asm__("_Z17show_slave_statusP3THDP11Master_info");
void unregister_replica(Session *, bool only_own,
						bool needs_lock) __asm__("_Z18unregister_replicaP3THDbb");

/* --- what clients see of the binlog ---------------------------------------------------------- */

enum { ER_SOURCE_FATAL_ERROR_READING_BINLOG = 1236 };
enum { VIRTUAL_TABLE_HEADER = 2 }; /* the entries before the one that an object points to */
enum { PROTOCOL_METHODS = 48, VARIABLE_METHODS = 40 }; /* room in the copies of virtual tables */

typedef bool ShowExecution(void *command, Session *);

extern Method show_binlog_status_methods[] __asm__("_ZTV30Sql_cmd_show_binary_log_status");
extern Method show_binlog_events_methods[] __asm__("_ZTV26Sql_cmd_show_binlog_events");
ShowExecution
	show_binlog_status __asm__("_ZN30Sql_cmd_show_binary_log_status13execute_innerEP3THD");
ShowExecution show_binlog_events __asm__("_ZN26Sql_cmd_show_binlog_events13execute_innerEP3THD");
extern Method show_relaylog_events_methods[] __asm__("_ZTV28Sql_cmd_show_relaylog_events");
ShowExecution
	show_relaylog_events __asm__("_ZN28Sql_cmd_show_relaylog_events13execute_innerEP3THD");
bool protocol_end_metadata(void *protocol) __asm__("_ZN16Protocol_classic19end_result_metadataEv");
bool protocol_end_row(void *protocol) __asm__("_ZN16Protocol_classic7end_rowEv");

typedef const void *GlobalValue(void *variable, Session *, StringView key);
typedef const void *SessionValue(void *variable, Session *running, Session *target, StringView key);

GlobalValue variable_global_value __asm__(
	"_ZN7sys_var16global_value_ptrEP3THDSt17basic_string_viewIcSt11char_traitsIcEE");
SessionValue variable_session_value __asm__(
	"_ZN7sys_var17session_value_ptrEP3THDS1_St17basic_string_viewIcSt11char_traitsIcEE");

/* --- what clients see of grants -------------------------------------------------------------- */

typedef bool StoreString(void *protocol, const char *, size_t length, const void *character_set);

extern Method show_grants_methods[] __asm__("_ZTV19Sql_cmd_show_grants");
ShowExecution show_grants __asm__("_ZN19Sql_cmd_show_grants13execute_innerEP3THD");
StoreString
	protocol_store_string __asm__("_ZN16Protocol_classic12store_stringEPKcmPK12CHARSET_INFO");

/* --- the Performance Schema ------------------------------------------------------------------ */

enum { HA_ERR_WRONG_COMMAND = 131, HA_ERR_END_OF_FILE = 137 };

typedef struct PerfschemaShare /* PFS_engine_table_share */
{
	char unused[0x40];
	bool is_perpetual; /* the table has rows also while the Performance Schema is off */
} PerfschemaShare;

typedef struct Instrument /* PFS_instr_class */
{
	int type;
	bool is_enabled;
} Instrument;

extern Instrument global_metadata_class;
extern bool flag_global_instrumentation;
extern Method perfschema_methods[] __asm__("_ZTV13ha_perfschema");

const PerfschemaShare *find_perfschema_share(const char *table) __asm__(
	"_ZN16PFS_engine_table23find_engine_table_shareEPKc");
void *perfschema_thread(Session *) __asm__("_Z11thd_get_psiP3THD");
uint64_t perfschema_thread_id(void *thread) __asm__(
	"_Z29pfs_get_thread_internal_id_vcP10PSI_thread"); /* 0 for NULL */
HandlerOpen perfschema_open __asm__("_ZN13ha_perfschema4openEPKcijPKN2dd5TableE");
int perfschema_rnd_init(Handler *, bool is_sequential) __asm__("_ZN13ha_perfschema8rnd_initEb");
RowRead perfschema_rnd_next __asm__("_ZN13ha_perfschema8rnd_nextEPh");
int perfschema_index_init(Handler *, unsigned index,
						  bool is_sorted) __asm__("_ZN13ha_perfschema10index_initEjb");
IndexRead perfschema_index_read __asm__("_ZN13ha_perfschema10index_readEPhPKhj16ha_rkey_function");
RowRead perfschema_index_next __asm__("_ZN13ha_perfschema10index_nextEPh");
int perfschema_index_next_same(Handler *, void *row, const void *key, unsigned key_bytes) __asm__(
	"_ZN13ha_perfschema15index_next_sameEPhPKhj");
RowChange perfschema_write_row __asm__("_ZN13ha_perfschema9write_rowEPh");
RowUpdate perfschema_update_row __asm__("_ZN13ha_perfschema10update_rowEPKhPh");
int perfschema_delete_all_rows(Handler *) __asm__("_ZN13ha_perfschema15delete_all_rowsEv");
int perfschema_truncate(Handler *,
						void *definition) __asm__("_ZN13ha_perfschema8truncateEPN2dd5TableE");

/* --- the system tables ----------------------------------------------------------------------- */

bool no_server_upgrade_required(void) __asm__("_ZN2dd7upgrade26no_server_upgrade_requiredEv");

/* --- InnoDB's purge -------------------------------------------------------------------------- */

enum { PURGE_RUNNING = 1, PURGE_STOPPED = 2 };
int purge_state(void) __asm__("_Z15trx_purge_statev");
void stop_purge(void) __asm__("_Z14trx_purge_stopv"); /* waits for the end of its batch */
void run_purge(void) __asm__("_Z13trx_purge_runv");

#endif
