#include "names.h"

static char data_directory[PATH_MAX];
static size_t data_directory_length;

void
names_init(const char *path)
{
	if (!realpath(path, data_directory))
		die("cannot resolve the data directory %s: %m", path);
	data_directory_length = strlen(data_directory);
}

bool
shim_enabled(void)
{
	return data_directory_length > 0;
}

/* Resolves all but the last component, which need not exist. */
static bool
resolve(const char *path, char resolved[PATH_MAX])
{
	char copy[PATH_MAX], *last;
	size_t length = strlen(path);

	while (length > 1 && path[length - 1] == '/')
		length--;
	if (length >= sizeof copy)
		return false;
	memcpy(copy, path, length);
	copy[length] = '\0';
	if ((last = strrchr(copy, '/')))
		*last++ = '\0';
	if (!realpath(!last ? "." : *copy ? copy : "/", resolved))
		return false;
	length = strlen(resolved);
	return snprintf(resolved + length, PATH_MAX - length, "/%s", last ? last : copy) <
		   (int) (PATH_MAX - length);
}

const char *
name_of(const char *path, char buffer[PATH_MAX])
{
	const int error = errno;
	const bool inside = shim_enabled() && resolve(path, buffer) &&
						strncmp(buffer, data_directory, data_directory_length) == 0 &&
						buffer[data_directory_length] == '/';

	errno = error;
	return inside ? buffer + data_directory_length + 1 : NULL;
}

static bool
starts_with(const char *text, const char *prefix)
{
	return strncmp(text, prefix, strlen(prefix)) == 0;
}

static bool
ends_with(const char *text, const char *suffix)
{
	return strlen(text) >= strlen(suffix) &&
		   strcmp(text + strlen(text) - strlen(suffix), suffix) == 0;
}

static bool
is_numbered(const char *name, const char *prefix)
{
	const char *number = name + strlen(prefix);

	return starts_with(name, prefix) && *number && !number[strspn(number, "0123456789")];
}

bool
has_tablespace_suffix(const char *path)
{
	return ends_with(path, ".ibd") || ends_with(path, ".ibu");
}

uint64_t
initial_size(const char *name)
{
	return ends_with(name, "_trunc.log") ? BLOCK_BYTES : 0;
}

bool
boreal_is_volume_directory(const char *name)
{
	/* MySQL encodes these characters in a schema's name, so no schema starts with them. */
	return name && *name != '#' && *name != '.';
}

enum file_kind
boreal_file_kind(const char *name)
{
	if (!name)
		return FILE_LOCAL;
	if (starts_with(name, "#innodb_redo/"))
		return FILE_REDO;
	if (strchr(name, '/') && !boreal_is_volume_directory(name))
		return FILE_LOCAL;
	if (has_tablespace_suffix(name))
		return FILE_TABLESPACE;
	/* Each instance has its own log tables, and their copies in an upgrade (log_tables.py). */
	if (starts_with(name, "mysql/") && strstr(name, ".CS"))
		return FILE_LOCAL;
	/* In a schema: SDI files. FLUSH TABLES FOR EXPORT writes a .cfg until UNLOCK TABLES. */
	if (strchr(name, '/'))
		return ends_with(name, ".cfg") ? FILE_LOCAL : FILE_PLAIN;
	if (is_numbered(name, "ibdata") || is_numbered(name, "undo_"))
		return FILE_TABLESPACE;
	/* A volume keeps the name that its binlogs began with (boreal/engines/mysql/binlog.py). */
	const char *binlog = starts_with(name, "binlog.") ? "binlog." : "mysql-bin-changelog.";

	if (is_numbered(name, binlog))
		return FILE_BINLOG;
	/* The binlog's index with its helpers, and the markers of unfinished undo truncations. */
	return starts_with(name, binlog) || starts_with(name, "undo_") ? FILE_PLAIN : FILE_LOCAL;
}
