# What tests/e2e/clusters/test_opentofu.py applies. AWS_ENDPOINT_URL points every service at Boreal.

terraform {
  required_providers {
    aws = { source = "registry.terraform.io/hashicorp/aws" }
  }
}

provider "aws" {
  skip_metadata_api_check = true
  max_retries             = 2
}

variable "work_mem" {
  default = "8192"
}

variable "subscriber" {
  description = "The URL that gets alarms and events"
}

resource "aws_db_subnet_group" "app" {
  name       = "app"
  subnet_ids = ["subnet-1", "subnet-2"]
}

resource "aws_rds_cluster_parameter_group" "app" {
  name   = "app"
  family = "aurora-postgresql17"

  parameter {
    name  = "work_mem"
    value = var.work_mem
  }
  parameter {
    name  = "timezone"
    value = "Europe/Berlin"
  }
  parameter {
    name  = "rds.force_ssl"
    value = "1"
  }
  parameter {
    name         = "max_connections"
    value        = "150"
    apply_method = "pending-reboot"
  }
}

resource "aws_db_parameter_group" "app" {
  name   = "app-instances"
  family = "aurora-postgresql17"
}

resource "aws_rds_cluster" "app" {
  cluster_identifier              = "app"
  engine                          = "aurora-postgresql"
  engine_version                  = "17.5"
  database_name                   = "orders"
  master_username                 = "postgres"
  manage_master_user_password     = true
  db_subnet_group_name            = aws_db_subnet_group.app.name
  db_cluster_parameter_group_name = aws_rds_cluster_parameter_group.app.name
  backup_retention_period         = 7
  skip_final_snapshot             = true
  tags                            = { team = "blue" }

  iam_database_authentication_enabled   = true
  storage_type                          = "aurora-iopt1"
  performance_insights_enabled          = true
  performance_insights_retention_period = 31
  enabled_cloudwatch_logs_exports       = ["postgresql"]
  depends_on                            = [aws_cloudwatch_log_group.app]

  serverlessv2_scaling_configuration {
    min_capacity = 0.5
    max_capacity = 4
  }
}

resource "aws_rds_cluster_instance" "app" {
  count                   = 2
  identifier              = "app-${count.index}"
  cluster_identifier      = aws_rds_cluster.app.id
  engine                  = aws_rds_cluster.app.engine
  engine_version          = aws_rds_cluster.app.engine_version
  instance_class          = "db.serverless"
  db_parameter_group_name = aws_db_parameter_group.app.name
  monitoring_interval     = 5
  monitoring_role_arn     = aws_iam_role.monitoring.arn
}

resource "aws_rds_cluster" "clone" {
  cluster_identifier  = "app-clone"
  engine              = "aurora-postgresql"
  skip_final_snapshot = true
  depends_on          = [aws_rds_cluster_instance.app]

  restore_to_point_in_time {
    source_cluster_identifier  = aws_rds_cluster.app.id
    restore_type               = "copy-on-write"
    use_latest_restorable_time = true
  }
}

resource "aws_rds_cluster_parameter_group" "shop" {
  name   = "shop"
  family = "aurora-mysql8.0"

  parameter {
    name  = "time_zone"
    value = "Europe/Berlin"
  }
  parameter {
    name  = "character_set_server"
    value = "utf8mb4"
  }
}

resource "aws_rds_cluster" "shop" {
  cluster_identifier                  = "shop"
  engine                              = "aurora-mysql"
  engine_version                      = "8.0.mysql_aurora.3.08.2"
  database_name                       = "orders"
  master_username                     = "admin"
  manage_master_user_password         = true
  db_cluster_parameter_group_name     = aws_rds_cluster_parameter_group.shop.name
  backtrack_window                    = 3600
  iam_database_authentication_enabled = true
  enabled_cloudwatch_logs_exports     = ["error", "slowquery"]
  skip_final_snapshot                 = true
}

resource "aws_rds_cluster_instance" "shop" {
  identifier         = "shop-1"
  cluster_identifier = aws_rds_cluster.shop.id
  engine             = aws_rds_cluster.shop.engine
  engine_version     = aws_rds_cluster.shop.engine_version
  instance_class     = "db.t4g.medium"

  performance_insights_enabled = true
  monitoring_interval          = 60
  monitoring_role_arn          = aws_iam_role.monitoring.arn
}

resource "aws_cloudwatch_log_group" "app" {
  name              = "/aws/rds/cluster/app/postgresql"
  retention_in_days = 7
  tags              = { team = "blue" }
}

resource "aws_iam_role" "monitoring" {
  name = "monitoring"
  assume_role_policy = jsonencode({
    Version = "2012-10-17"
    Statement = [{
      Effect    = "Allow"
      Principal = { Service = "monitoring.rds.amazonaws.com" }
      Action    = "sts:AssumeRole"
    }]
  })
}

resource "aws_iam_role_policy_attachment" "monitoring" {
  role       = aws_iam_role.monitoring.name
  policy_arn = "arn:aws:iam::aws:policy/service-role/AmazonRDSEnhancedMonitoringRole"
}

resource "aws_sns_topic" "operations" {
  name = "operations"
  tags = { team = "blue" }
}

resource "aws_sns_topic_subscription" "operations" {
  topic_arn              = aws_sns_topic.operations.arn
  protocol               = "http"
  endpoint               = var.subscriber
  endpoint_auto_confirms = true
}

resource "aws_db_event_subscription" "failovers" {
  name             = "failovers"
  sns_topic        = aws_sns_topic.operations.arn
  source_type      = "db-cluster"
  source_ids       = [aws_rds_cluster.app.id]
  event_categories = ["failover"]
  tags             = { team = "blue" }
}

resource "aws_cloudwatch_metric_alarm" "connections" {
  alarm_name          = "connections"
  namespace           = "AWS/RDS"
  metric_name         = "DatabaseConnections"
  dimensions          = { DBClusterIdentifier = aws_rds_cluster.app.id }
  statistic           = "Maximum"
  period              = 60
  evaluation_periods  = 1
  comparison_operator = "GreaterThanOrEqualToThreshold"
  threshold           = 5
  alarm_actions       = [aws_sns_topic.operations.arn]
  ok_actions          = [aws_sns_topic.operations.arn]
  tags                = { team = "blue" }
}

data "aws_caller_identity" "current" {}
data "aws_region" "current" {}

resource "aws_iam_user" "reports" {
  name = "reports"
  tags = { team = "blue" }
}

resource "aws_iam_access_key" "reports" {
  user = aws_iam_user.reports.name
}

resource "aws_iam_policy" "reports" {
  name = "reports"
  policy = jsonencode({
    Version = "2012-10-17"
    Statement = [{
      Effect = "Allow"
      Action = "rds-db:connect"
      Resource = format(
        "arn:aws:rds-db:%s:%s:dbuser:%s/reports",
        data.aws_region.current.region,
        data.aws_caller_identity.current.account_id,
        aws_rds_cluster.app.cluster_resource_id,
      )
    }]
  })
}

resource "aws_iam_user_policy_attachment" "reports" {
  user       = aws_iam_user.reports.name
  policy_arn = aws_iam_policy.reports.arn
}

output "reports_key" {
  sensitive = true
  value = {
    AWS_ACCESS_KEY_ID     = aws_iam_access_key.reports.id
    AWS_SECRET_ACCESS_KEY = aws_iam_access_key.reports.secret
  }
}

output "clone_database" {
  value = aws_rds_cluster.clone.database_name
}
