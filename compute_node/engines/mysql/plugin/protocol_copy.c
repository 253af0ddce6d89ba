/*
 * Runs a SHOW statement with other methods in its session's protocol, which sends the rows.
 *
 * The copies of the virtual tables last as long as the server, and do not change after its start.
 * Other threads call a session's protocol too, as for SHOW PROCESSLIST, and may still follow the
 * pointer to a copy when the statement has ended.
 */
#include "plugin.h"

#include <string.h>

static bool
wrap_in_copy(Method *copy, const Method *methods, Method original, Method wrapper)
{
	const size_t slot = find_method(text_protocol_methods, original);

	if (!copy[VIRTUAL_TABLE_HEADER])
		memcpy(copy, methods, bytes_of_symbol(methods));
	if (!slot || methods[slot] != original)
		return false;
	copy[slot] = wrapper;
	return true;
}

bool
wrap_protocol_method(ProtocolCopy *copy, Method original, Method wrapper)
{
	return wrap_in_copy(copy->text, text_protocol_methods, original, wrapper) &&
		   wrap_in_copy(copy->binary, binary_protocol_methods, original, wrapper);
}

bool
execute_with_protocol(const ProtocolCopy *copy, ShowExecution *execute, void *command,
					  Session *session)
{
	const Method **protocol = session_protocol(session), *original = *protocol;

	if (original == text_protocol_methods + VIRTUAL_TABLE_HEADER)
		*protocol = copy->text + VIRTUAL_TABLE_HEADER;
	else if (original == binary_protocol_methods + VIRTUAL_TABLE_HEADER)
		*protocol = copy->binary + VIRTUAL_TABLE_HEADER;

	const bool has_failed = execute(command, session);

	*protocol = original;
	return has_failed;
}
