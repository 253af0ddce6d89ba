# A global cluster over two regions. Only the endpoint and the keys come from `boreal aws-env`.

terraform {
  required_providers {
    aws = { source = "registry.terraform.io/hashicorp/aws" }
  }
}

provider "aws" {
  region                  = "us-east-2"
  skip_metadata_api_check = true
}

provider "aws" {
  alias                   = "west"
  region                  = "us-west-2"
  skip_metadata_api_check = true
}

resource "aws_rds_global_cluster" "store" {
  global_cluster_identifier = "store"
  engine                    = "aurora-postgresql"
  engine_version            = "17.5"
  database_name             = "orders"
  tags                      = { team = "checkout" }
}

resource "aws_rds_cluster_parameter_group" "east" {
  name   = "store"
  family = "aurora-postgresql17"

  parameter {
    name  = "rds.global_db_rpo"
    value = "600"
  }
}

resource "aws_rds_cluster" "east" {
  cluster_identifier              = "store-east"
  global_cluster_identifier       = aws_rds_global_cluster.store.id
  engine                          = aws_rds_global_cluster.store.engine
  engine_version                  = aws_rds_global_cluster.store.engine_version
  database_name                   = aws_rds_global_cluster.store.database_name
  master_username                 = "anna"
  master_password                 = "first-password"
  db_cluster_parameter_group_name = aws_rds_cluster_parameter_group.east.name
  skip_final_snapshot             = true

  # As on AWS, whichever cluster is the secondary reports the primary as its source.
  lifecycle {
    ignore_changes = [replication_source_identifier]
  }
}

resource "aws_rds_cluster_instance" "east" {
  identifier         = "store-east-1"
  cluster_identifier = aws_rds_cluster.east.id
  engine             = aws_rds_cluster.east.engine
  instance_class     = "db.r6g.large"
}

# IAM is global: a role that one region's provider creates serves in the other region.
resource "aws_iam_role" "monitoring" {
  name = "store-monitoring"
  assume_role_policy = jsonencode({
    Version = "2012-10-17"
    Statement = [{
      Effect    = "Allow"
      Action    = "sts:AssumeRole"
      Principal = { Service = "monitoring.rds.amazonaws.com" }
    }]
  })
}

resource "aws_rds_cluster" "west" {
  provider                  = aws.west
  cluster_identifier        = "store-west"
  global_cluster_identifier = aws_rds_global_cluster.store.id
  engine                    = aws_rds_global_cluster.store.engine
  engine_version            = aws_rds_global_cluster.store.engine_version
  source_region             = "us-east-2"
  skip_final_snapshot       = true
  depends_on                = [aws_rds_cluster_instance.east]

  lifecycle {
    ignore_changes = [replication_source_identifier]
  }
}

resource "aws_rds_cluster_instance" "west" {
  provider                     = aws.west
  identifier                   = "store-west-1"
  cluster_identifier           = aws_rds_cluster.west.id
  engine                       = aws_rds_cluster.west.engine
  instance_class               = "db.r6g.large"
  performance_insights_enabled = true
  monitoring_interval          = 60
  monitoring_role_arn          = aws_iam_role.monitoring.arn
}
