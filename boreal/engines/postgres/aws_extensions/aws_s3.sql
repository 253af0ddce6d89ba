CREATE FUNCTION aws_s3.table_import_from_s3(
    table_name text, column_list text, options text, bucket text, file_path text, region text,
    access_key text DEFAULT NULL, secret_key text DEFAULT NULL, session_token text DEFAULT NULL)
  RETURNS text LANGUAGE c AS 'MODULE_PATHNAME', 'import_from_s3';

CREATE FUNCTION aws_s3.table_import_from_s3(
    table_name text, column_list text, options text, bucket text, file_path text, region text,
    credentials aws_commons._aws_credentials_1)
  RETURNS text
  RETURN aws_s3.table_import_from_s3(
    $1, $2, $3, $4, $5, $6, ($7).access_key, ($7).secret_key, ($7).session_token);

CREATE FUNCTION aws_s3.table_import_from_s3(
    table_name text, column_list text, options text, s3_info aws_commons._s3_uri_1,
    credentials aws_commons._aws_credentials_1 DEFAULT NULL)
  RETURNS text
  RETURN aws_s3.table_import_from_s3($1, $2, $3, ($4).bucket, ($4).file_path, ($4).region, $5);

CREATE FUNCTION aws_s3.query_export_to_s3(
    query text, bucket text, file_path text, region text DEFAULT NULL, options text DEFAULT NULL,
    kms_key text DEFAULT NULL,
    OUT rows_uploaded bigint, OUT files_uploaded bigint, OUT bytes_uploaded bigint)
  LANGUAGE c AS 'MODULE_PATHNAME', 'export_to_s3';

CREATE FUNCTION aws_s3.query_export_to_s3(
    query text, s3_info aws_commons._s3_uri_1, options text DEFAULT NULL, kms_key text DEFAULT NULL,
    OUT rows_uploaded bigint, OUT files_uploaded bigint, OUT bytes_uploaded bigint)
  BEGIN ATOMIC
    SELECT * FROM aws_s3.query_export_to_s3($1, ($2).bucket, ($2).file_path, ($2).region, $3, $4);
  END;

REVOKE ALL ON ALL FUNCTIONS IN SCHEMA aws_s3 FROM PUBLIC;
