"""Downloads an instance's log files through the RDS API."""


def downloaded(rds, instance, containing=""):
    """The text of all files whose names contain `containing`: an hour may end during a test."""
    named = {"DBInstanceIdentifier": instance}
    files = rds.describe_db_log_files(**named, FilenameContains=containing)["DescribeDBLogFiles"]
    portions = rds.get_paginator("download_db_log_file_portion")
    return "".join(
        portion.get("LogFileData", "")
        for file in files
        for portion in portions.paginate(**named, LogFileName=file["LogFileName"])
    )
