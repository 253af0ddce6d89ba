CREATE FUNCTION aws_lambda.invoke(
    function_name text, payload json, region text DEFAULT NULL,
    invocation_type text DEFAULT 'RequestResponse', log_type text DEFAULT 'None',
    context json DEFAULT NULL, qualifier varchar DEFAULT NULL,
    OUT status_code int, OUT payload json, OUT executed_version text, OUT log_result text)
  LANGUAGE c AS 'MODULE_PATHNAME', 'invoke_lambda';

CREATE FUNCTION aws_lambda.invoke(
    function_name text, payload jsonb, region text DEFAULT NULL,
    invocation_type text DEFAULT 'RequestResponse', log_type text DEFAULT 'None',
    context jsonb DEFAULT NULL, qualifier varchar DEFAULT NULL,
    OUT status_code int, OUT payload jsonb, OUT executed_version text, OUT log_result text)
  BEGIN ATOMIC
    SELECT r.status_code, r.payload::jsonb, r.executed_version, r.log_result
    FROM aws_lambda.invoke($1, $2::json, $3, $4, $5, $6::json, $7) AS r;
  END;

CREATE FUNCTION aws_lambda.invoke(
    function_name aws_commons._lambda_function_arn_1, payload json,
    invocation_type text DEFAULT 'RequestResponse', log_type text DEFAULT 'None',
    context json DEFAULT NULL, qualifier varchar DEFAULT NULL,
    OUT status_code int, OUT payload json, OUT executed_version text, OUT log_result text)
  BEGIN ATOMIC
    SELECT * FROM aws_lambda.invoke(($1).function_name, $2, ($1).region, $3, $4, $5, $6);
  END;

CREATE FUNCTION aws_lambda.invoke(
    function_name aws_commons._lambda_function_arn_1, payload jsonb,
    invocation_type text DEFAULT 'RequestResponse', log_type text DEFAULT 'None',
    context jsonb DEFAULT NULL, qualifier varchar DEFAULT NULL,
    OUT status_code int, OUT payload jsonb, OUT executed_version text, OUT log_result text)
  BEGIN ATOMIC
    SELECT * FROM aws_lambda.invoke(($1).function_name, $2, ($1).region, $3, $4, $5, $6);
  END;

REVOKE ALL ON ALL FUNCTIONS IN SCHEMA aws_lambda FROM PUBLIC;
