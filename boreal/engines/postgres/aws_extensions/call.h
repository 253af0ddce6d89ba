/* One call to the AWS API, by way of the agent. aws_api/sql_calls/frames.py has the format. */
#pragma once

#include "postgres.h"

#include "fmgr.h"
#include "lib/stringinfo.h"

enum { FRAME_DATA = 'd', FRAME_END = 'c', FRAME_RESULT = 'R' };

typedef struct Call
{
	int socket;
	char type;			  /* of the frame that was received last */
	StringInfoData frame; /* its body; `cursor` is after what was consumed */
	uint64 data_bytes;	  /* for the caller to count */
	bool ends_lines;	  /* whether an export appends a newline to each row */
	struct Call *outer;	  /* a trigger or an exported query can make a call of its own */
} Call;

/* The innermost one. COPY's callbacks take no argument. */
extern Call *current_call;

/*
 * Connects and returns what `work` returns. The request is `operation` and the SQL function's text
 * arguments from `first_argument` on. The connection is closed also after an error.
 */
extern Datum make_call(FunctionCallInfo fcinfo, const char *operation, int first_argument,
					   Datum (*work)(FunctionCallInfo, void *), void *argument);

extern void send_frame(char type, const char *body, int size);

/* Into `frame`. An error frame is raised. Both of these can be cancelled. */
extern void receive_frame(void);

/* The next field of a result, in the server's encoding; NULL if it is empty. */
extern char *next_field(void);

/* A text argument; "" for NULL. */
extern char *text_argument(FunctionCallInfo fcinfo, int number);

/* The row of a function with OUT parameters, from the text of its values. */
extern Datum result_row(FunctionCallInfo fcinfo, char **values);
